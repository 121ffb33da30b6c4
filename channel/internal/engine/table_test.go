package engine_test

import (
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// slowly returns a step that waits a minute and then calls f.
func slowly(f func(*egress.Request) egress.Result) func(*egress.Request) egress.Result {
	return func(r *egress.Request) egress.Result {
		time.Sleep(time.Minute)
		return f(r)
	}
}

// wantObserved checks which table each channel still uses. The old channels must be at the given epoch, and the others at the
// current epoch.
func wantObserved(w *World, first uint64, old, others []string) {
	w.T.Helper()
	want := make(map[string]uint64)
	for _, name := range old {
		want["ns/"+name] = first
	}
	for _, name := range others {
		want["ns/"+name] = w.Dispatcher.Epoch()
	}
	var logs []string
	for log := range want {
		logs = append(logs, log)
	}
	if got := w.Dispatcher.ObservedOf(logs...); !maps.Equal(got, want) {
		w.T.Errorf("observed %v, want %v", got, want)
	}
}

func TestTable_AChainHoldsTheTableForTheChannelsThatItMayReach(t *testing.T) {
	for _, tt := range []struct {
		name        string
		mode        channel.ShortCircuit
		pods        bool
		old, others []string
	}{
		{"in a pod", channel.Colocated, true, []string{"c0", "c1", "c2", "c3", "dead"}, []string{"other", "new"}},
		{"from pod to pod", channel.Always, false, []string{"c0", "c1", "c2", "c3", "dead"}, []string{"other", "new"}},
		{"stored after each step", channel.Never, false, []string{"c0", "c1", "dead"}, []string{"c2", "c3", "other", "new"}},
	} {
		Bubble(t, tt.name, func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			if tt.pods {
				inOnePod(w, 3)
			}
			for i, url := range []string{"http://s0", "http://s1", "http://s2"} {
				w.Step(url, slowly(PassOn(i)))
			}
			w.Step("http://s3", Accept)
			table := append(Sequence(4, tt.mode, func(_ int, s *channel.Subscription) {
				s.DeadLetter = &channel.Destination{Channel: "ns/dead"}
			}), &channel.Channel{Namespace: "ns", Name: "dead"}, &channel.Channel{Namespace: "ns", Name: "other"})
			first := w.Apply(table...)
			w.Publish("c0", NewEvent("1"))
			synctest.Wait()
			w.Apply(append(table, &channel.Channel{Namespace: "ns", Name: "new"})...)
			wantObserved(w, first, tt.old, tt.others)
			if got := w.Dispatcher.Observed(); got != first {
				t.Errorf("observed %d in general, want %d", got, first)
			}
			time.Sleep(time.Hour)
			wantObserved(w, 0, nil, append(tt.old, tt.others...))
			if got, want := w.Dispatcher.Observed(), w.Dispatcher.Epoch(); got != want {
				t.Errorf("observed %d in the end, want %d", got, want)
			}
		})
	}
}

// A new Trigger becomes ready while another Trigger's call is in flight. That call's reply enters the Broker, and reaches the new Trigger.
func TestTable_ACallBlocksNoNewTrigger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://slow", slowly(Answering("done")))
		w.Step("http://removed", Accept)
		w.Step("http://new", Accept)
		first := w.Apply(Broker(t, channel.Always, [2]string{"slow", "asked"}, [2]string{"removed", "done"})...)
		w.Publish("b", Typed("1", "asked"))
		synctest.Wait()
		w.Apply(Broker(t, channel.Always, [2]string{"slow", "asked"}, [2]string{"new", "done"})...)
		wantObserved(w, first, nil, []string{"b", "slow", "removed", "new"})
		time.Sleep(time.Hour)
		if calls := w.Called("http://new"); len(calls) != 1 || calls[0].Event.Type != "done" {
			t.Errorf("the new Trigger got %v, want the answer", calls)
		}
		if calls := w.Called("http://removed"); len(calls) > 0 {
			t.Errorf("the removed Trigger got %v", calls)
		}
	})
}

// A Trigger's answer reaches the other Triggers even if the Trigger is deleted during the call.
func TestTable_TheAnswerForADeletedTriggerContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://slow", slowly(Answering("done")))
		w.Step("http://beside", Accept) // with two matching Triggers, the event is stored in the Broker's log
		w.Step("http://other", Accept)
		rest := [][2]string{{"beside", "asked"}, {"other", "done"}}
		w.Apply(Broker(t, channel.Always, append(rest, [2]string{"slow", "asked"})...)...)
		w.Publish("b", Typed("1", "asked"))
		synctest.Wait()
		w.Apply(Broker(t, channel.Always, rest...)...)
		time.Sleep(time.Hour)
		if calls := w.Called("http://other"); len(calls) != 1 {
			t.Errorf("the other Trigger got %v, want the answer", calls)
		}
	})
}
