package channel_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// intoOtherNamespace returns two steps. The first is in the namespace ns, and replies to other/c1.
func intoOtherNamespace(mode channel.ShortCircuit) []*channel.Channel {
	c := sequence(2, mode, nil)
	c[0].Subscriptions[0].Reply.Channel = "other/c1"
	c[1].Namespace, c[1].Subscriptions[0].Namespace = "other", "other"
	return c
}

func TestRepliesFromAnotherNamespaceWaitWhileAChannelIsFull(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := newWorld(t)
			defer func() { w.stop() }()
			w.step("http://s0", passOn(0))
			w.step("http://s1", status(503, ""))
			c := intoOtherNamespace(mode)
			c[1].MaxBacklog = 5
			c[1].Subscriptions[0].Policy = egress.Policy{Retry: 1000, Delay: 10 * time.Second, Backoff: egress.Linear}
			w.apply(c...)
			const n = 20
			for i := range n {
				w.publish("c0", ev(fmt.Sprint(i)))
				time.Sleep(5 * time.Second)
			}
			w.stop() // the answers wait in a side log, not in memory
			w.start()
			w.apply(c...)
			time.Sleep(time.Second)
			if left := w.backlog("c0", "u0").Unsettled.Records; left != n-5 {
				t.Errorf("%d events wait in their own namespace, want %d", left, n-5)
			}
			w.step("http://s1", accept)
			time.Sleep(time.Hour)
			if left, calls := w.backlog("c0", "u0"), len(w.called("http://s0")); left != (channel.Backlog{}) || calls != n {
				t.Errorf("left are %+v, and the first step was called %d times", left, calls)
			}
		})
	}
}

func TestAFullTriggerOfAnotherNamespaceRepeatsNothingForItsNeighbours(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://s1", answering("a"))
		w.step("http://ordered", accept)
		w.step("http://full", status(503, ""))
		c := broker(t, channel.Never, [2]string{"ordered", "a"}, [2]string{"full", "a"})
		c[1].Ordered, c[2].Ordered, c[2].MaxBacklog, c[2].Subscriptions[0].Policy.Retry = true, true, 1, 1000
		sender := sequence(2, channel.Never, func(_ int, s *channel.Subscription) { s.Reply = &channel.Destination{Channel: "ns/b"} })[1]
		sender.Namespace, sender.Subscriptions[0].Namespace = "other", "other"
		w.apply(append(c, sender)...)
		for i := range 3 {
			if err := w.d.Publish(t.Context(), sender, ev(fmt.Sprint(i))); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Minute)
		}
		if calls := len(w.called("http://ordered")); calls != 3 {
			t.Errorf("3 events made %d calls", calls)
		}
	})
}

func TestAStepOfAnotherNamespaceGetsNoLinkToTheOrigin(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			var links []bool
			step := func(r *egress.Request) egress.Result {
				links = append(links, r.Event.Get(flow.OriginAttribute) != "")
				return anew("redacted")(r)
			}
			w.step("http://s0", step)
			w.step("http://s1", step)
			w.apply(carrying("data", intoOtherNamespace(mode))...)
			w.publish("c0", w.large("1", randomBytes(1, 10*threshold)))
			w.sleep(time.Minute)
			w.serial.Lock()
			defer w.serial.Unlock()
			if fmt.Sprint(links) != "[true false]" {
				t.Errorf("the steps got a link: %v", links)
			}
		})
	}
}

// Subscriptions can be made by hand, with the names that Knative gives to a Parallel's Subscriptions.
func TestACallerDoesNotFollowAFilterIntoAnotherNamespace(t *testing.T) {
	joinTest(t, func(w *world) {
		table := joining(2, &join.Spec{Within: time.Hour}, 1)
		filters := table[0].Subscriptions
		filters[0].Reply = &channel.Destination{Channel: "other/c1"}
		w.apply(append(table, intoOtherNamespace(channel.Never)[1])...)
		v := w.d.Hold()
		defer v.Release()
		if stray, regular := v.Step(filters[0].UID).Last(), v.Step(filters[1].UID).Last(); !stray || regular {
			t.Errorf("a caller stops at the stray filter: %v, at the regular one: %v", stray, regular)
		}
	})
}
