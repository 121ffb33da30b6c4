package replica

import (
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

// withSequence posts the event "e" to a Sequence of the steps "a" to "d", and runs the given test once step "a" has replied. atB
// serves step "b".
func withSequence(t *testing.T, atB http.HandlerFunc, test func(t *testing.T, h *simulation)) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, 0)
		h.healthy, h.mode = true, channel.Always
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Host == "b" {
				atB(w, r)
			}
			h.ServeHTTP(w, r)
		})}
		go func() { _ = server.Serve(h.conns) }()
		defer server.Close()
		h.start()
		defer h.stop()
		v, e := h.Dispatcher.Hold(), &event.Event{SpecVersion: "1.0", ID: "e", Source: "/test", Type: "posted"}
		c, start := v.ByName("n", "f-kn-sequence-0"), time.Now()
		h.must(h.Dispatcher.Publish(t.Context(), c, e))
		h.history.Accepted(c, e, start)
		v.Release()
		time.Sleep(time.Second)
		test(t, h)
	})
}

func (h *simulation) editTo(steps ...string) {
	h.steps = steps
	h.apply()
	time.Sleep(time.Second / 2)
}

// onlyLocation returns the timeline of the event "e", and its current location.
func (h *simulation) onlyLocation() (adminapi.Event, adminapi.Now) {
	h.t.Helper()
	seen := historian{h.operator}.Events(adminapi.Choice{ID: "e"})
	if len(seen.Events) != 1 || len(seen.Events[0].Now) != 1 || len(seen.Stored) > 0 {
		h.t.Fatalf("want one event at one place: %+v", seen)
	}
	return seen.Events[0], seen.Events[0].Now[0]
}

func answering(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }
}

func TestACallIsCreditedToItsStepWhicheverNumberThatHasNow(t *testing.T) {
	withSequence(t, func(http.ResponseWriter, *http.Request) { time.Sleep(3 * time.Second) }, func(t *testing.T, h *simulation) {
		for _, tt := range []struct{ steps, called []string }{
			{[]string{"a", "x", "b", "c", "d"}, []string{"0", "2", "3", "4"}},
			{[]string{"x", "c", "d"}, []string{"1", "2"}},
		} {
			h.editTo(tt.steps...)
			time.Sleep(5 * time.Second)
			var called, hours []string
			for _, a := range h.history.Activity(adminapi.Choice{}) {
				if called = append(called, a.Subscription[len("n/f-kn-sequence-"):]); a.Calls != 1 {
					t.Errorf("%v: %s has %d calls", tt.steps, a.Subscription, a.Calls)
				}
			}
			for _, hour := range h.history.Hours(adminapi.Choice{}) {
				hours = append(hours, hour.Subscription[len("n/f-kn-sequence-"):])
			}
			if slices.Sort(hours); !slices.Equal(called, tt.called) || !slices.Equal(hours, tt.called) {
				t.Errorf("%v: the steps %v have calls in the last minute and %v in the last hour, want %v", tt.steps, called, hours, tt.called)
			}
		}
	})
}

func TestAnEventIsSaidToLeaveARemovedStepOut(t *testing.T) {
	withSequence(t, answering(http.StatusInternalServerError), func(t *testing.T, h *simulation) {
		h.editTo("a", "c", "d")
		if _, now := h.onlyLocation(); now.Step != adminapi.RemovedStep || now.Text != "to go on without its step, which an edit has removed" {
			t.Errorf("before its retry is due it is %+v", now)
		}
		time.Sleep(time.Minute)
		way, now := h.onlyLocation()
		if now.State != adminapi.Done || !slices.Equal(now.LeftOut, []string{"b"}) || !slices.Equal(now.Seen, []string{"a", "b", "c", "d"}) {
			t.Errorf("in the end it is %+v", now)
		}
		at := slices.IndexFunc(way.Hops, func(hop adminapi.Hop) bool { return hop.Ending == adminapi.LeftOut })
		if at < 0 || way.Hops[at].Failed() || way.Hops[at].Step != adminapi.RemovedStep {
			t.Errorf("want a hop that leaves a removed step out, and has not failed: %+v", way.Hops)
		}
	})
}

func TestADeadLetterIsNotSaidToBeAtTheStepThatHasItsNumberNow(t *testing.T) {
	for _, tt := range []struct {
		steps   []string
		dropped string
	}{
		{[]string{"a", "x", "b", "c", "d"}, "b"},
		{[]string{"a", "c", "d"}, adminapi.RemovedStep},
		{[]string{"a"}, adminapi.RemovedStep},
	} {
		withSequence(t, answering(http.StatusBadRequest), func(t *testing.T, h *simulation) {
			h.editTo(tt.steps...)
			time.Sleep(time.Minute)
			if _, now := h.onlyLocation(); now.State != adminapi.Dead || now.Step != "b" {
				t.Errorf("%v: it is %+v", tt.steps, now)
			}
			h.must(h.Drop(t.Context(), adminapi.Choice{}, func(adminapi.Progress) {}))
			if _, now := h.onlyLocation(); now.State != adminapi.Gone || now.Text != "it was a dead letter at "+tt.dropped {
				t.Errorf("%v: once dropped it is %+v", tt.steps, now)
			}
		})
	}
}

func TestARedrivenDeadLetterIsSaidToLeaveItsRemovedStepOut(t *testing.T) {
	for _, steps := range [][]string{{"a", "c", "d"}, {"a"}} {
		withSequence(t, answering(http.StatusBadRequest), func(t *testing.T, h *simulation) {
			h.editTo(steps...)
			time.Sleep(time.Minute)
			runs, err := h.Runs(t.Context(), adminapi.Choice{}, false)
			if _, now := h.onlyLocation(); !now.StepRemoved || err != nil || !timeline.OfRun(&runs[0], time.Now()).StepRemoved {
				t.Errorf("%v: nothing says that its redrive must skip a step: %+v, %+v, %v", steps, now, runs, err)
			}
			h.must(h.Redrive(t.Context(), adminapi.Choice{SkipRemoved: true}, 0, func(adminapi.Progress) {}))
			time.Sleep(time.Minute)
			way, now := h.onlyLocation()
			if now.State != adminapi.Done || len(now.LeftOut) != 1 || !slices.Equal(now.Seen, slices.Insert(slices.Clone(steps), 1, "b")) {
				t.Errorf("%v: it is %+v", steps, now)
			}
			if times := (&timeline.Journey{Hops: way.Hops}).Tally(); times.Waits < time.Minute {
				t.Errorf("%v: its minute as a dead letter is no wait: %+v", steps, times)
			}
		})
	}
}
