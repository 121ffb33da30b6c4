package engine_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// intoOtherNamespace returns two steps. The first is in the namespace ns, and replies to other/c1.
func intoOtherNamespace(mode channel.ShortCircuit) []*channel.Channel {
	c := Sequence(2, mode, nil)
	c[0].Subscriptions[0].Reply.Channel = "other/c1"
	c[1].Namespace, c[1].Subscriptions[0].Namespace = "other", "other"
	return c
}

func TestNamespaces_RepliesFromAnotherNamespaceWaitWhileAChannelIsFull(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewWorld(t)
			defer func() { w.Stop() }()
			w.Step("http://s0", PassOn(0))
			w.Step("http://s1", Status(503, ""))
			c := intoOtherNamespace(mode)
			c[1].MaxBacklog = 5
			c[1].Subscriptions[0].Policy = egress.Policy{Retry: 1000, Delay: 10 * time.Second, Backoff: egress.Linear, NoJitter: true}
			w.Apply(c...)
			time.Sleep(time.Second / 3) // so that no event moves at the instant at which the backlog is polled
			const n = 20
			for i := range n {
				w.Publish("c0", NewEvent(fmt.Sprint(i)))
				time.Sleep(5 * time.Second)
			}
			synctest.Wait() // an event that is moving between two logs counts twice
			if left := w.Backlog("c0", "u0").Unsettled.Records; left != n-5 {
				t.Errorf("%d events wait in their own namespace, want %d", left, n-5)
			}
			w.Stop() // restart, to show that the waiting answers are stored and not just in memory
			failed := len(w.Called("http://s1"))
			w.Step("http://s1", Accept)
			w.Start()
			w.Apply(c...)
			time.Sleep(10 * time.Minute)
			if left, calls := w.Backlog("c0", "u0"), len(w.Called("http://s0")); left != (channel.Backlog{}) || calls != n {
				t.Errorf("left are %+v, and the first step was called %d times", left, calls)
			}
			if delivered := len(w.Called("http://s1")) - failed; delivered != n {
				t.Errorf("%d events were delivered, want %d", delivered, n)
			}
		})
	}
}

func TestNamespaces_AFullTriggerOfAnotherNamespaceRepeatsNothingForItsNeighbours(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s1", Answering("a"))
		w.Step("http://ordered", Accept)
		w.Step("http://full", Status(503, ""))
		c := Broker(t, channel.Never, [2]string{"ordered", "a"}, [2]string{"full", "a"})
		c[1].Ordered, c[2].Ordered, c[2].MaxBacklog, c[2].Subscriptions[0].Policy.Retry = true, true, 1, 1000
		sender := Sequence(2, channel.Never, func(_ int, s *channel.Subscription) { s.Reply = &channel.Destination{Channel: "ns/b"} })[1]
		sender.Namespace, sender.Subscriptions[0].Namespace = "other", "other"
		w.Apply(append(c, sender)...)
		for i := range 3 {
			if err := w.Dispatcher.Publish(t.Context(), sender, NewEvent(fmt.Sprint(i))); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Minute)
		}
		if calls := len(w.Called("http://ordered")); calls != 3 {
			t.Errorf("3 events made %d calls", calls)
		}
	})
}

func TestNamespaces_AStepOfAnotherNamespaceGetsNoLinkToTheOrigin(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			var links []bool
			step := func(r *egress.Request) egress.Result {
				links = append(links, r.Event.Get(flow.OriginAttribute) != "")
				return FreshReply("redacted")(r)
			}
			w.Step("http://s0", step)
			w.Step("http://s1", step)
			w.Apply(Carrying("data", intoOtherNamespace(mode))...)
			w.Publish("c0", w.Large("1", RandomBytes(1, 10*Threshold)))
			w.Sleep(time.Minute)
			w.Serial.Lock()
			defer w.Serial.Unlock()
			if fmt.Sprint(links) != "[true false]" {
				t.Errorf("the steps got a link: %v", links)
			}
		})
	}
}

// A hand-made Subscription can pose as a Parallel's filter and reply to another namespace. The caller's flow must end there.
func TestNamespaces_ACallerDoesNotFollowAFilterIntoAnotherNamespace(t *testing.T) {
	JoinTest(t, func(w *World) {
		table := Joining(2, &join.Spec{Within: time.Hour}, 1)
		filters := table[0].Subscriptions
		filters[0].Reply = &channel.Destination{Channel: "other/c1"}
		w.Apply(append(table, intoOtherNamespace(channel.Never)[1])...)
		v := w.Dispatcher.Hold()
		defer v.Release()
		if stray, regular := v.Step(filters[0].UID).Last(), v.Step(filters[1].UID).Last(); !stray || regular {
			t.Errorf("a caller stops at the stray filter: %v, at the regular one: %v", stray, regular)
		}
	})
}

// calledElsewhere returns the flows of Nested, with the inner flow in the namespace "other".
func calledElsewhere(w *PayloadWorld) []*channel.Channel {
	c := Nested(w, channel.Always)
	for _, inner := range c[3:] {
		inner.Namespace, inner.Subscriptions[0].Namespace = "other", "other"
	}
	c[1].Subscriptions[0].Calls, c[3].Subscriptions[0].Reply.Channel = "other/c3", "other/c4"
	return c
}

func TestNamespaces_ACallerWhoseNextStepHangsDoesNotStopTheFlowThatItCalls(t *testing.T) {
	for name, edit := range map[string]func([]*channel.Channel){
		"its next step": func([]*channel.Channel) {},
		"its reply": func(c []*channel.Channel) {
			c[1].Subscriptions[0].Reply = &channel.Destination{Target: egress.Target{URL: "http://s2"}}
			c[2].Subscriptions = nil
		},
	} {
		Bubble(t, name, func(t *testing.T) {
			const window = 4
			w := NewPayloadWorld(t, func(c *channel.Config) { c.Window = window })
			defer w.Stop()
			c := calledElsewhere(w)
			w.World.Step("http://s2", After(5*time.Minute, Accept))
			edit(c)
			w.Apply(c...)
			for i := range 3 * window {
				w.Publish("c0", NewEvent(fmt.Sprint(i)))
			}
			w.Sleep(time.Minute)
			if called := len(w.Called("http://s4")); called != 3*window {
				t.Errorf("the called flow has done %d of %d events", called, 3*window)
			}
			if w.Sleep(time.Hour); len(w.Called("http://s2")) != 3*window {
				t.Errorf("%d of %d events have gone on", len(w.Called("http://s2")), 3*window)
			}
		})
	}
}

func TestNamespaces_AFlowOfAnotherNamespaceReturnsOnceForEachCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		c := calledElsewhere(w)
		w.Apply(c...)
		for calls := 1; calls <= 2; calls++ {
			w.Publish("c0", NewEvent("1"))
			w.Sleep(time.Minute)
			seen := w.Called("http://s4")
			for range 3 { // resend the inner flow's event, as its author could; the outer flow must still continue only once
				if err := w.Dispatcher.Publish(t.Context(), c[4], seen[len(seen)-1].Event); err != nil {
					t.Fatal(err)
				}
			}
			if w.Sleep(time.Minute); len(w.Called("http://s2")) != calls {
				t.Errorf("after %d calls the outer flow has gone on %d times", calls, len(w.Called("http://s2")))
			}
		}
	})
}

func TestNamespaces_AFlowWithoutAnswersGivesNoneToOtherFlows(t *testing.T) {
	for name, edit := range map[string]func(s *channel.Subscription){
		"as a step":            func(*channel.Subscription) {},
		"as a reply":           func(s *channel.Subscription) { s.Calls, s.Reply.Channel = "", "other/c3" },
		"as a reply to a step": func(s *channel.Subscription) { s.Calls, s.Reply.Channel = "", "other/c4" },
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			c := calledElsewhere(w)
			c[3].NoAnswers, c[4].NoAnswers = true, true
			edit(c[1].Subscriptions[0])
			w.Apply(c...)
			if got := w.Ask(NewEvent("1"))(); got != "none" || len(w.Called("http://s4")) != 1 {
				t.Errorf("the caller has %q after %d calls of the inner flow", got, len(w.Called("http://s4")))
			}
			w.WantAt("http://s2")
		})
	}
}
