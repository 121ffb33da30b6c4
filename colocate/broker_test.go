package colocate

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/filter"
)

// triggers turns the fixture's steps into Triggers of the Broker c0. The first Trigger filters on type t, and each later one on
// the type of the previous step's answer.
func (w *fixture) triggers(mode channel.ShortCircuit) {
	w.t.Helper()
	eventType := "t"
	for i, c := range w.seq {
		f, err := filter.New(filter.Spec{Exact: map[string]string{"type": eventType}})
		if err != nil {
			w.t.Fatal(err)
		}
		eventType += ">" + w.steps[i].name
		c.Name, c.ShortCircuit = "trigger-"+w.steps[i].name, mode
		c.Trigger = &channel.Trigger{Broker: "ns/c0", Filter: f}
		c.Subscriptions[0].Reply = &channel.Destination{Channel: "ns/c0"}
	}
	slices.Reverse(w.seq) // the order of the Triggers must not matter
	w.seq = append(w.seq, &channel.Channel{
		Namespace: "ns", Name: "c0", URL: "http://c0", Broker: true, ShortCircuit: mode,
		Subscriptions: []*channel.Subscription{{UID: "broker", Namespace: "ns", Name: "c0"}},
	})
}

func TestACascadeRunsInItsPod(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		edit func(w *fixture)
		want string
	}{
		"all of it": {
			want: "step a p stored 200; step b p colocated 200; step c p colocated 200; step d p colocated 200: completed",
		},
		"a step that fails once": {
			edit: func(w *fixture) {
				w.seq[1].Subscriptions[0].Policy.Retry = 1
				w.steps[2].answer = func(n int, _ *http.Request) int { return []int{503, 0}[min(n-1, 1)] }
			},
			want: "step a p stored 200; step b p colocated 200; step c p colocated 503; " +
				"spill c plain colocated 202 after status; step c p stored 200; step d p colocated 200: spilled completed",
		},
		"a sidecar that knows nothing of Brokers": {
			edit: func(w *fixture) {
				w.pods.mu.Lock()
				defer w.pods.mu.Unlock()
				older := *w.pods.pods["p"].usable.Load()
				older.Chooses = false
				w.pods.pods["p"].usable.Store(&older)
			},
			want: "step a plain stored 200; step b plain short-circuited 200; step c plain short-circuited 200; " +
				"step d plain short-circuited 200: completed",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t, "a", "b", "c", "d")
			w.triggers(channel.Always)
			w.pod("p", nil, w.steps...)
			w.apply("p")
			if tt.edit != nil {
				tt.edit(w)
			}
			w.publish(ev("1"))
			w.settled()
			wantStoryInAnyOrder(t, w, tt.want)
			calls := w.steps[3].calls()
			if len(calls) != 1 || !strings.HasSuffix(calls[0].Header.Get("ce-type"), "t>a>b>c") {
				t.Errorf("the last step got %v", calls)
			}
		})
	}
}

// If a step's responses keep going to steps outside its pod, a direct call is faster. The dispatcher must learn to bypass the sidecar.
func TestAStepWhoseAnswersLeaveItsPodIsCalledByItsAddress(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	w.triggers(channel.Always)
	f, err := filter.New(filter.Spec{Exact: map[string]string{"type": "other"}})
	if err != nil {
		t.Fatal(err)
	}
	w.seq[0].Trigger.Filter = f // the filter of step b
	w.pod("p", nil, w.steps...)
	w.apply("p")
	for i := range aloneRuns + 2 {
		w.publish(ev(strconv.Itoa(i)))
		w.settled()
		want := "step a p stored 200: completed"
		if i >= aloneRuns {
			want = "step a plain stored 200: completed"
		}
		wantStory(t, w, want)
	}
}
