package colocate

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
)

// keysOf returns the Idempotency-Keys of all calls of four steps, the third of which fails once.
func keysOf(t *testing.T, edit func(*fixture), inPod bool) (keys []string) {
	w := newFixture(t, "a", "b", "c", "d")
	w.seq[2].Subscriptions[0].Policy.Retry = 1
	w.steps[2].answer = func(n int, _ *http.Request) int { return []int{500, 0}[min(n-1, 1)] }
	edit(w)
	var pods []string
	if inPod {
		w.pod("p", nil, w.steps...)
		pods = append(pods, "p")
	}
	w.apply(pods...)
	w.publish(ev("1"))
	w.settled()
	if inPod && !strings.Contains(w.story(), "step d p colocated 200") {
		t.Errorf("it did not run in the pod: %s", w.story())
	}
	for _, s := range w.steps {
		for _, r := range s.calls() {
			keys = append(keys, r.Header.Get("Idempotency-Key"))
		}
	}
	return keys
}

func TestAStepGetsTheSameIdempotencyKeyFromASidecarAndFromADispatcher(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		edit    func(*fixture)
		without int // the call that has no key, or -1
	}{
		"a chain":        {func(*fixture) {}, -1},
		"a cascade":      {func(w *fixture) { w.triggers(channel.Always) }, -1},
		"one turned off": {func(w *fixture) { w.seq[1].Subscriptions[0].Subscriber.NoKey = true }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			plain, pod := keysOf(t, tt.edit, false), keysOf(t, tt.edit, true)
			if !slices.Equal(plain, pod) {
				t.Errorf("plain  %q\nin pod %q", plain, pod)
			}
			if len(pod) != 5 || pod[2] != pod[3] || len(slices.Compact(slices.Sorted(slices.Values(pod)))) != 4 || slices.Index(pod, "") != tt.without {
				t.Errorf("want one key for each step, got %q", pod)
			}
		})
	}
}
