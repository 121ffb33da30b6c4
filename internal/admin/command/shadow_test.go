package command

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// The command must add up the shadow reports of all dispatchers, because each compares only the events that it sent itself.
func TestWhatDispatchersTellOfAShadowIsJoined(t *testing.T) {
	t.Parallel()
	since := time.Now().Add(-time.Hour)
	tells := func(at time.Time, fast int64, places ...string) adminapi.Shadow {
		s := adminapi.Shadow{
			Flow: "shop/photos", Channel: "shop/c", Subscription: "shop/s", Destination: "http://resize.shop.svc", Shadow: "http://resize-v2.shop.svc",
			Share: 0.1, Since: at, Compared: 100, Different: int64(len(places)), Failed: 1, Problem: "refused",
			StepTook:   adminapi.NewTimes([]adminapi.Calls{{Took: 10 * time.Millisecond, Calls: 100}}),
			ShadowTook: adminapi.NewTimes([]adminapi.Calls{{Took: 5 * time.Millisecond, Calls: fast}, {Took: 50 * time.Millisecond, Calls: 100 - fast}}),
		}
		for _, p := range places {
			s.Differences = append(s.Differences, adminapi.Difference{At: p, Events: 1, ID: "photo-7", Step: "100", Shadow: "120"})
		}
		return s
	}
	f := &Fleet{Namespace: "shop", Dispatchers: []Dispatcher{
		served(t, "one", map[string][]any{adminapi.ShadowsPath: {tells(since, 100, "status")}}),
		served(t, "two", map[string][]any{adminapi.ShadowsPath: {tells(since.Add(time.Minute), 98, "data.width", "status")}}),
	}}
	out, notes, status := run(t, "kubectl-sidestep", f, "shadow", "-o", "json")
	var got adminapi.Shadow
	if err := json.Unmarshal([]byte(out), &got); err != nil || status != 0 {
		t.Fatalf("%d, %v: %s%s", status, err, out, notes)
	}
	if !got.Since.Equal(since) || got.Compared != 200 || got.Different != 3 || got.Failed != 2 || got.ShadowTook.P50 != 5*time.Millisecond ||
		got.ShadowTook.P99 != 5*time.Millisecond || len(got.Differences) != 2 || got.Differences[0].At != "status" || got.Differences[0].Events != 2 {
		t.Errorf("joined to %+v", got)
	}
	out, _, _ = run(t, "kubectl-sidestep", f, "shadow")
	out = strings.ReplaceAll(out, "->", "→") // the arrow is ASCII if TERM=dumb
	for _, want := range []string{
		"photos: resize-v2 beside resize, for 10 % of the events", "200 events answered by both, 3 differently (1.5 %)", "2 got no answer from the shadow: refused",
		"50 % faster", "photo-7: 100 → 120",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not in\n%s", want, out)
		}
	}
}

func TestWithoutShadowsItSaysHowToHaveOne(t *testing.T) {
	t.Parallel()
	f := &Fleet{Dispatchers: []Dispatcher{served(t, "", map[string][]any{adminapi.ShadowsPath: nil})}}
	if out, _, status := run(t, "kubectl-sidestep", f, "shadow"); status != 0 || !strings.Contains(out, "sidestep.dev/shadow") {
		t.Errorf("%d: %s", status, out)
	}
}
