package engine_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestPause_StopsOnlyThePausedStep(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewWorld(t, func(c *channel.Config) { c.Window = 8 })
			for i := range 2 {
				w.Step(fmt.Sprint("http://s", i), PassOn(i))
			}
			w.Step("http://s2", Accept)
			w.Step("http://sibling", Accept)
			table := Sequence(3, mode, nil)
			table[0].Subscriptions = append(table[0].Subscriptions, &channel.Subscription{
				UID: "sibling", Namespace: "ns", Name: "sibling", Subscriber: &egress.Target{URL: "http://sibling"},
			})
			w.Apply(Pausing(table, "u1")...)
			for i := range 100 {
				w.Publish("c0", NewEvent(fmt.Sprint(i)))
			}
			time.Sleep(time.Minute)
			for url, want := range map[string]int{"http://s0": 100, "http://sibling": 100, "http://s1": 0, "http://s2": 0} {
				if n := len(w.Called(url)); n != want {
					t.Errorf("%s was called %d times, want %d", url, n, want)
				}
			}
			if left := w.Backlog("c1", "u1"); left.Unsettled.Records != 100 {
				t.Errorf("%+v are held, want 100", left)
			}
			if s, known := w.Dispatcher.State("u1"); !known || s != (channel.State{}) || w.Dispatcher.Err() != nil {
				t.Errorf("state is %+v, %t, %v", s, known, w.Dispatcher.Err())
			}
			w.Stop()
			w.Start() // the new process learns of the pause from its table
			defer w.Stop()
			w.Apply(Pausing(table, "u1")...)
			time.Sleep(time.Minute)
			if n := len(w.Called("http://s1")); n != 0 {
				t.Errorf("the paused step was called %d times after a restart", n)
			}
			w.Apply(Pausing(table)...)
			time.Sleep(time.Minute)
			if n, left := len(w.Called("http://s2")), w.Backlog("c1", "u1"); n != 100 || left != (channel.Backlog{}) {
				t.Errorf("%d came through, and %+v are left", n, left)
			}
		})
	}
}

// A pause preserves an event's attempt count, and the answer that its step has already given.
func TestPause_PreservesAttemptsAndAnswers(t *testing.T) {
	for name, retry := range map[string]time.Duration{"in memory": 500 * time.Millisecond, "set aside": time.Minute} {
		Bubble(t, name, func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			w.Step("http://s0", PassOn(0))
			w.Step("http://reply", Status(503, ""))
			table := Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
				s.Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
				s.Policy = egress.Policy{Retry: 2, Delay: retry, Backoff: egress.Linear}
			})
			w.Apply(table...)
			time.Sleep(2 * time.Second)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(retry / 4)
			w.Apply(Pausing(table, "u0")...)
			time.Sleep(time.Hour)
			if n := len(w.Called("http://reply")); n != 1 {
				t.Errorf("the reply address was called %d times by then, want once", n)
			}
			w.Apply(table...)
			time.Sleep(time.Hour)
			if s, r := len(w.Called("http://s0")), len(w.Called("http://reply")); s != 1 || r != 3 {
				t.Errorf("the step was called %d times and the reply address %d times, want 1 and 3", s, r)
			}
		})
	}
}

// A pause lets calls in flight finish, and preserves the order of each key.
func TestPause_KeepsTheOrderOfAKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", func(*egress.Request) egress.Result {
			time.Sleep(time.Second)
			return egress.Result{Status: 202}
		})
		table := Sequence(1, channel.Never, nil)
		table[0].Ordered = true
		w.Apply(table...)
		for i := range 20 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)).With(event.Attribute{Name: "partitionkey", Value: "k"}))
		}
		for range 5 {
			time.Sleep(2500 * time.Millisecond)
			w.Apply(Pausing(table, "u0")...)
			time.Sleep(500 * time.Millisecond)
			before := len(w.Called("http://s0"))
			time.Sleep(time.Minute)
			if after := len(w.Called("http://s0")); after != before {
				t.Errorf("%d were delivered during a pause", after-before)
			}
			w.Apply(table...)
		}
		time.Sleep(time.Minute)
		calls := w.Called("http://s0")
		if len(calls) != 20 {
			t.Errorf("the step was called %d times, want 20", len(calls))
		}
		for i, c := range calls {
			if c.Event.ID != fmt.Sprint(i) {
				t.Fatalf("event %s came as number %d", c.Event.ID, i)
			}
		}
	})
}
