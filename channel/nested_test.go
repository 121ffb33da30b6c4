package channel_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// nested returns an outer Sequence of s0, the inner Sequence, and s2. The inner one has the steps s3 and s4.
func nested(w *payloadWorld, mode channel.ShortCircuit) []*channel.Channel {
	for i := range 5 {
		w.step(fmt.Sprint("http://s", i), anew(fmt.Sprint("s", i)))
	}
	c := sequence(5, mode, nil)
	carrying("order", asSequence("outer", c[:3]))
	asSequence("inner", c[3:])
	c[1].Subscriptions[0].Subscriber, c[1].Subscriptions[0].Calls = nil, "ns/c3"
	c[2].Subscriptions[0].Reply = nil
	return c
}

func withOrder(id string) *event.Event {
	return ev(id).With(event.Attribute{Name: "order", Value: "7"})
}

func TestTheAnswerOfANestedSequenceGoesOnInTheOuterOne(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always, channel.Colocated} {
		bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			inPod := &pods{hold: map[string][]string{"pod": {"u0", "u2", "u3", "u4"}}}
			w := newPayloadWorld(t, func(c *channel.Config) { c.Pods = inPod })
			inPod.w = w.world
			defer w.stop()
			w.apply(nested(w, mode)...)
			if got := w.ask(withOrder("1"))(); got != "s2" {
				t.Errorf("the caller has the answer %q", got)
			}
			w.wantAt("http://s4", "s3[]")
			w.wantAt("http://s2", "s4[{order 7}]")

			w.publish("c3", ev("2")) // to the inner flow alone
			w.step("http://s3", accept)
			if got := w.ask(withOrder("3"))(); got != "none" {
				t.Errorf("the inner flow has ended without an event, and the caller has %q", got)
			}
			w.wantAt("http://s2", "s4[{order 7}]")
		})
	}
}

func TestTheOuterFlowGoesOnAfterTheInnerOnesRetriesRedriveAndReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		c := nested(w, channel.Always)
		last := c[4].Subscriptions[0]
		last.Reply, last.Policy = &channel.Destination{Target: egress.Target{URL: "http://reply"}}, egress.Policy{Retry: 5, Delay: time.Hour}
		w.step("http://s4", status(400, "no"))
		w.step("http://reply", status(503, "not now"))
		w.apply(c...)
		answer := w.ask(withOrder("1"))
		if got := answer(); got != "s4 answered 400" {
			t.Errorf("the caller has %q", got)
		}
		w.step("http://s4", anew("s4"))
		w.redrive(channel.LetterChoice{}, 0)
		w.wantAt("http://s2")
		w.step("http://reply", accept)
		w.sleep(2 * time.Hour)
		w.wantAt("http://reply", "s4[]", "s4[]")
		w.wantAt("http://s2", "s4[{order 7}]")
		if got := answer(); got != "s2" {
			t.Errorf("the caller has %q", got)
		}
	})
}

func TestAnInnerFlowThatEndsWhileItsOuterFlowIsAwayIsNotCalledAgain(t *testing.T) {
	for want, last := range map[string]func(*egress.Request) egress.Result{"s2": anew("s4"), "none": accept} {
		bubble(t, want, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.apply(pausing(nested(w, channel.Always), "u3")...)
			answer := w.ask(withOrder("1"))
			w.sleep(time.Minute)
			c := nested(w, channel.Always)
			w.step("http://s4", last)
			w.apply(c[3:]...)
			w.sleep(time.Minute)
			w.wantLetters("step removed: the one that has called this flow")
			w.apply(c...)
			w.redriveAll()
			w.wantAt("http://s4", "s3[]")
			if got := answer(); got != want {
				t.Errorf("the caller has %q", got)
			}
		})
	}
}

func TestAFlowThatWasCalledByADrainingOneReturnsToItsSuccessorOfTheSameName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.apply(pausing(nested(w, channel.Always), "u0")...)
		w.publish("c0", withOrder("1"))
		draining := pausing(nested(w, channel.Always), "u3")
		for _, c := range draining[:3] {
			c.Draining = true
		}
		w.apply(draining...)
		w.sleep(time.Minute)
		again := nested(w, channel.Always)
		again[1].Subscriptions[0].UID = "new"
		w.apply(again...)
		w.wantAt("http://s2", "s4[{order 7}]")
	})
}

// On a cluster a deleted flow returns with new UIDs.
func TestAnAnswerThatWaitsForItsReplyGoesOnUnderANewUID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		flows := func(uid string) []*channel.Channel {
			c := nested(w, channel.Always)
			last := c[1].Subscriptions[0]
			last.UID, last.Policy = uid, egress.Policy{Retry: 5, Delay: time.Hour}
			last.Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
			return slices.Delete(c, 2, 3)
		}
		w.step("http://reply", status(503, "not now"))
		w.apply(flows("u1")...)
		w.publish("c0", withOrder("1"))
		w.sleep(time.Minute)
		w.apply(flows("new")...)
		w.step("http://reply", accept)
		w.sleep(time.Minute)
		move := records.Move{From: records.Group{Log: "ns/c1", Name: "u1"}, To: records.Group{Log: "ns/c1", Name: "new"}, Purpose: channel.HeldPurpose}
		if err := move.Run(t.Context(), w.backend); err != nil {
			t.Fatal(err)
		}
		w.sleep(2 * time.Hour)
		if inner, replies := len(w.called("http://s3")), len(w.called("http://reply")); inner != 1 || replies != 2 {
			t.Errorf("the inner flow has run %d times, and the reply was tried %d times; want 1 and 2", inner, replies)
		}
	})
}

func TestAFlowThatCallsItselfEndsAsADeadLetter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		c := nested(w, channel.Always)
		c[1].Subscriptions[0].Calls = "ns/c0"
		w.apply(c...)
		if got := w.ask(ev("1"))(); !strings.Contains(got, "nested more than 8 deep") || len(w.called("http://s0")) != 9 {
			t.Errorf("after %d calls the caller has %q", len(w.called("http://s0")), got)
		}
	})
}

func TestSequencesAreBranchesOfAJoinThatIsAStepOfASequence(t *testing.T) {
	for name, tt := range map[string]struct {
		step func(*egress.Request) egress.Result
		want string
	}{
		"answers": {anew("s4"), "s0 s4 b1:s0"},
		"ends":    {accept, "s0 b0=empty b1:s0"},
		"fails":   {status(400, "no"), "s0 b0=failed b1:s0"},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			c, parallel := nested(w, channel.Always), joining(2, &join.Spec{Within: time.Hour})
			c[1].Subscriptions[0].Calls = "ns/p"
			parallel[1].Subscriptions[0].Subscriber, parallel[1].Subscriptions[0].Calls = nil, "ns/c3"
			w.step("http://s4", tt.step)
			w.world.step("http://b1", after(time.Second, answerAs("b1")))
			w.step("http://reply", accept)
			w.apply(slices.Concat(c, parallel)...)
			if got := w.ask(withOrder("1"))(); got != "s2" {
				t.Errorf("the caller has %q", got)
			}
			w.wantJoined(0, tt.want)
			if calls := w.called("http://s2"); len(calls) != 1 || calls[0].event.Type != join.Type || calls[0].event.Get("order") != "7" {
				t.Errorf("the last outer step got %+v", calls)
			}
		})
	}
}
