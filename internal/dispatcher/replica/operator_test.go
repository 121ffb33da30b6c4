package replica

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestWhoRunsAReplicaSeesItsFlowsAndSendsDeadLettersAgain(t *testing.T) {
	var code atomic.Int64
	code.Store(http.StatusUnprocessableEntity)
	var calls atomic.Int64
	step := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		calls.Add(1)
		http.Error(w, "cannot be paid", int(code.Load()))
	}))
	defer step.Close()
	c, e := config(t)
	r, stop, done := serve(t, c, e, step.URL+"/pay")
	events, _, admin := r.Addresses()
	for range 3 {
		if got := post(t, http.DefaultClient, "http://"+events); got != http.StatusAccepted {
			t.Fatalf("answered %d", got)
		}
	}
	api := &adminapi.Client{URL: "http://" + admin}
	flow := func(settled func(s *adminapi.Step) bool) adminapi.Step {
		t.Helper()
		for end := time.Now().Add(waitTimeout); ; time.Sleep(20 * time.Millisecond) {
			steps, err := api.Flows(t.Context(), adminapi.Choice{Channel: "n/c"})
			if err != nil || len(steps) != 1 {
				t.Fatalf("flows are %+v, %v", steps, err)
			}
			if settled(&steps[0]) {
				return steps[0]
			}
			if time.Now().After(end) {
				t.Fatalf("it stays at %+v", steps[0])
			}
		}
	}
	s := flow(func(s *adminapi.Step) bool { return s.DeadLetters == 3 && s.Lag == 0 && s.InFlight == 0 })
	s.RoundTrip = 0 // ignore the measured latency, which varies
	part := strings.TrimPrefix(step.URL, "http://127.0.0.1") + "/pay"
	if want := (adminapi.Step{Channel: "n/c", Subscription: "n/s", Name: "pay", PartName: part, Destination: step.URL + "/pay", DeadLetters: 3}); !reflect.DeepEqual(s, want) {
		t.Errorf("got  %+v\nwant %+v", s, want)
	}
	names, err := api.Flows(t.Context(), adminapi.Choice{NamesOnly: true})
	if want := (adminapi.Step{Channel: "n/c", Subscription: "n/s", Name: "pay", PartName: part, Destination: step.URL + "/pay"}); err != nil || len(names) != 1 || !reflect.DeepEqual(names[0], want) {
		t.Errorf("the names are %+v, %v; want %+v", names, err, want)
	}

	// A dead letter is counted after its record is acked, so the metrics can lag behind the flows.
	for _, series := range []string{
		`sidestep_subscription_dead_letters{channel="c",namespace="n",subscription="s"} 3`,
		`sidestep_subscription_lag_records{channel="c",namespace="n",subscription="s"} 0`,
		`sidestep_dead_letters_total{channel="c",ending="kept",namespace="n",reason="answered-4xx",subscription="s"} 3`,
	} {
		await.Within(t, waitTimeout, series, func() bool { return strings.Contains(page(t, "http://"+admin+"/metrics"), series) })
	}
	for name, tt := range map[string]struct {
		choice adminapi.Choice
		want   int
	}{
		"all":             {adminapi.Choice{}, 3},
		"its step":        {adminapi.Choice{Subscription: "s", Namespace: "n"}, 3},
		"its cause":       {adminapi.Choice{Reason: "answered-4xx"}, 3},
		"its reason":      {adminapi.Choice{Reason: "STATUS 422"}, 3},
		"its id":          {adminapi.Choice{ID: "1", Source: "s", Type: "t"}, 3},
		"another reason":  {adminapi.Choice{Reason: "timeout"}, 0},
		"another channel": {adminapi.Choice{Channel: "n/other"}, 0},
		"another id":      {adminapi.Choice{ID: "2"}, 0},
		"old ones":        {adminapi.Choice{OlderThan: time.Hour}, 0},
		"some":            {adminapi.Choice{Limit: 2}, 2},
	} {
		if l, err := api.DeadLetters(t.Context(), tt.choice, false); err != nil || len(l) != tt.want {
			t.Errorf("%s: %d dead letters, %v; want %d", name, len(l), err, tt.want)
		}
	}
	l, err := api.DeadLetters(t.Context(), adminapi.Choice{Limit: 1}, true)
	if err != nil || len(l) != 1 || string(l[0].Data) != "x" || l[0].Bytes != 1 || l[0].Attributes["knativeerrorcode"] != "422" ||
		!slices.Contains(adminapi.Causes(), l[0].Cause) || !strings.Contains(l[0].Answer, "cannot be paid") {
		t.Errorf("listed is %+v, %v", l, err)
	}
	if behind, err := api.DeadLetters(t.Context(), adminapi.Choice{After: l[0].Cursor}, false); err != nil || len(behind) != 2 {
		t.Errorf("behind the first are %+v, %v", behind, err)
	}
	if _, err := api.DeadLetters(t.Context(), adminapi.Choice{After: "x"}, false); err == nil || !strings.Contains(err.Error(), "want the cursor") {
		t.Errorf("behind no cursor: %v", err)
	}

	if p, err := api.Drop(t.Context(), adminapi.Choice{Subscription: "n/s", Limit: 1}, nil); err != nil || p.Done != 1 {
		t.Errorf("dropped: %+v, %v", p, err)
	}
	code.Store(http.StatusAccepted)
	if p, err := api.Redrive(t.Context(), adminapi.Choice{All: true}, adminapi.Unlimited, nil); err != nil || p != (adminapi.Progress{Of: 2, Looked: 2, Done: 2, Over: true}) {
		t.Errorf("sent again: %+v, %v", p, err)
	}
	flow(func(s *adminapi.Step) bool { return s.DeadLetters == 0 && s.Lag == 0 && calls.Load() == 5 })

	var refused *adminapi.Error
	if _, err := api.Pause(t.Context(), adminapi.Choice{Channel: "n/c"}); !errors.As(err, &refused) || refused.Status != http.StatusNotImplemented {
		t.Errorf("pause where nobody can: %v", err)
	}
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func page(t *testing.T, url string) string {
	t.Helper()
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Permission to view a namespace does not allow actions, and permission to act does not extend to other namespaces.
func TestWhoMayLookMayNotActForThat(t *testing.T) {
	c, e := config(t)
	r, err := open(c, e)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if _, err := r.Dispatcher.Apply(&channel.Table{Channels: []*channel.Channel{{
		Namespace: "mine", Name: "c", Subscriptions: []*channel.Subscription{{UID: "u", Namespace: "mine", Name: "s"}},
	}}}); err != nil {
		t.Fatal(err)
	}
	only := func(allowed string) Guard {
		return func(w http.ResponseWriter, _ *http.Request, namespace string) bool {
			if namespace != allowed {
				http.Error(w, "not yours", http.StatusForbidden)
			}
			return namespace == allowed
		}
	}
	var paused []string
	pause := func(_ context.Context, names []string, _ bool) error {
		paused = append(paused, names...)
		return nil
	}
	defer http.DefaultClient.CloseIdleConnections()
	for name, tt := range map[string]struct {
		life      Life
		look, act bool
	}{
		"a local process":     {Life{Pause: pause}, true, true},
		"who may look":        {Life{Pause: pause, Guard: only("mine")}, true, false},
		"who may act as well": {Life{Pause: pause, Guard: only("mine"), Actors: only("mine")}, true, true},
		"somebody else":       {Life{Pause: pause, Guard: only("theirs"), Actors: only("theirs")}, false, false},
	} {
		paused = nil
		server := httptest.NewServer(r.adminHandler(&tt.life))
		api := &adminapi.Client{URL: server.URL}
		if _, err := api.Flows(t.Context(), adminapi.Choice{Channel: "mine/c"}); (err == nil) != tt.look {
			t.Errorf("%s: flows: %v", name, err)
		}
		_, err := api.Pause(t.Context(), adminapi.Choice{Channel: "mine/c"})
		if (err == nil) != tt.act || slices.Equal(paused, []string{"mine/s"}) != tt.act {
			t.Errorf("%s: pause: %v, paused are %v", name, err, paused)
		}
		if _, err := api.Pause(t.Context(), adminapi.Choice{All: true}); err == nil && tt.life.Guard != nil {
			t.Errorf("%s may pause everything", name)
		}
		server.Close()
	}
}
