package engine_test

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
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestNested_TheAnswerOfANestedSequenceContinuesInTheOuterOne(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always, channel.Colocated} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			inPod := &Pods{Hold: map[string][]string{"pod": {"u0", "u2", "u3", "u4"}}}
			w := NewPayloadWorld(t, func(c *channel.Config) { c.Pods = inPod })
			inPod.World = w.World
			defer w.Stop()
			w.Apply(Nested(w, mode)...)
			if got := w.Ask(WithOrder("1"))(); got != "s2" {
				t.Errorf("the caller has the answer %q", got)
			}
			w.WantAt("http://s4", "s3[]")
			w.WantAt("http://s2", "s4[{order 7}]")

			w.Publish("c3", NewEvent("2")) // posted directly to the inner flow
			w.Step("http://s3", Accept)
			if got := w.Ask(WithOrder("3"))(); got != "none" {
				t.Errorf("the inner flow has ended without an event, and the caller has %q", got)
			}
			w.WantAt("http://s2", "s4[{order 7}]")
		})
	}
}

func TestNested_TheOuterFlowContinuesAfterTheInnerOnesRetriesRedriveAndReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		c := Nested(w, channel.Always)
		last := c[4].Subscriptions[0]
		last.Reply, last.Policy = &channel.Destination{Target: egress.Target{URL: "http://reply"}}, egress.Policy{Retry: 5, Delay: time.Hour}
		w.Step("http://s4", Status(400, "no"))
		w.Step("http://reply", Status(503, "not now"))
		w.Apply(c...)
		answer := w.Ask(WithOrder("1"))
		if got := answer(); got != "s4 answered 400" {
			t.Errorf("the caller has %q", got)
		}
		w.Step("http://s4", FreshReply("s4"))
		w.Redrive(channel.LetterChoice{}, 0)
		w.WantAt("http://s2")
		w.Step("http://reply", Accept)
		w.Sleep(2 * time.Hour)
		w.WantAt("http://reply", "s4[]", "s4[]")
		w.WantAt("http://s2", "s4[{order 7}]")
		if got := answer(); got != "s2" {
			t.Errorf("the caller has %q", got)
		}
	})
}

func TestNested_AnInnerFlowThatEndsWhileItsOuterFlowIsRemovedIsNotCalledAgain(t *testing.T) {
	for want, last := range map[string]func(*egress.Request) egress.Result{"s2": FreshReply("s4"), "none": Accept} {
		Bubble(t, want, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Apply(Pausing(Nested(w, channel.Always), "u3")...)
			answer := w.Ask(WithOrder("1"))
			w.Sleep(time.Minute)
			c := Nested(w, channel.Always)
			w.Step("http://s4", last)
			w.Apply(c[3:]...)
			w.Sleep(time.Minute)
			w.WantLetters("step removed: the one that has called this flow")
			w.Apply(c...)
			w.RedriveAll()
			w.WantAt("http://s4", "s3[]")
			if got := answer(); got != want {
				t.Errorf("the caller has %q", got)
			}
		})
	}
}

func TestNested_AFlowThatWasCalledByADrainingOneReturnsToItsSuccessorOfTheSameName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Apply(Pausing(Nested(w, channel.Always), "u0")...)
		w.Publish("c0", WithOrder("1"))
		draining := Pausing(Nested(w, channel.Always), "u3")
		for _, c := range draining[:3] {
			c.Draining = true
		}
		w.Apply(draining...)
		w.Sleep(time.Minute)
		again := Nested(w, channel.Always)
		again[1].Subscriptions[0].UID = "new"
		w.Apply(again...)
		w.WantAt("http://s2", "s4[{order 7}]")
	})
}

// On Kubernetes, a flow that is deleted and recreated gets new UIDs. An answer that was waiting must still be delivered.
func TestNested_AnAnswerThatWaitsForItsReplyContinuesUnderANewUID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		flows := func(uid string) []*channel.Channel {
			c := Nested(w, channel.Always)
			last := c[1].Subscriptions[0]
			last.UID, last.Policy = uid, egress.Policy{Retry: 5, Delay: time.Hour}
			last.Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
			return slices.Delete(c, 2, 3)
		}
		w.Step("http://reply", Status(503, "not now"))
		w.Apply(flows("u1")...)
		w.Publish("c0", WithOrder("1"))
		w.Sleep(time.Minute)
		w.Apply(flows("new")...)
		w.Step("http://reply", Accept)
		w.Sleep(time.Minute)
		move := records.Move{From: records.Group{Log: "ns/c1", Name: "u1"}, To: records.Group{Log: "ns/c1", Name: "new"}, Purpose: channel.HeldPurpose}
		if err := move.Run(t.Context(), w.Backend); err != nil {
			t.Fatal(err)
		}
		w.Sleep(2 * time.Hour)
		if inner, replies := len(w.Called("http://s3")), len(w.Called("http://reply")); inner != 1 || replies != 2 {
			t.Errorf("the inner flow has run %d times, and the reply was tried %d times; want 1 and 2", inner, replies)
		}
	})
}

func TestNested_AFlowThatCallsItselfEndsAsADeadLetter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		c := Nested(w, channel.Always)
		c[1].Subscriptions[0].Calls = "ns/c0"
		w.Apply(c...)
		if got := w.Ask(NewEvent("1"))(); !strings.Contains(got, "nested more than 8 deep") || len(w.Called("http://s0")) != 9 {
			t.Errorf("after %d calls the caller has %q", len(w.Called("http://s0")), got)
		}
	})
}

func TestNested_SequencesAreBranchesOfAJoinThatIsAStepOfASequence(t *testing.T) {
	for name, tt := range map[string]struct {
		step func(*egress.Request) egress.Result
		want string
	}{
		"answers": {FreshReply("s4"), "s0 s4 b1:s0"},
		"ends":    {Accept, "s0 b0=empty b1:s0"},
		"fails":   {Status(400, "no"), "s0 b0=failed b1:s0"},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			c, parallel := Nested(w, channel.Always), Joining(2, &join.Spec{Within: time.Hour})
			c[1].Subscriptions[0].Calls = "ns/p"
			parallel[1].Subscriptions[0].Subscriber, parallel[1].Subscriptions[0].Calls = nil, "ns/c3"
			w.Step("http://s4", tt.step)
			w.World.Step("http://b1", After(time.Second, AnswerAs("b1")))
			w.Step("http://reply", Accept)
			w.Apply(slices.Concat(c, parallel)...)
			if got := w.Ask(WithOrder("1"))(); got != "s2" {
				t.Errorf("the caller has %q", got)
			}
			w.WantJoined(0, tt.want)
			if calls := w.Called("http://s2"); len(calls) != 1 || calls[0].Event.Type != join.Type || calls[0].Event.Get("order") != "7" {
				t.Errorf("the last outer step got %+v", calls)
			}
		})
	}
}

// outerEdited runs a slow inner flow as the third of four steps, and edits the outer flow meanwhile.
func outerEdited(t *testing.T, edited string, change func(*channel.Subscription)) *PayloadWorld {
	w := NewPayloadWorld(t)
	for _, letter := range []string{"x", "y", "z"} {
		w.Step("http://"+letter, FreshReply(letter))
	}
	w.World.Step("http://inner", After(5*time.Minute, FreshReply("inner")))
	w.Apply(Lettered("xynz")...)
	w.Publish("c0", NewEvent("1"))
	w.Sleep(time.Minute)
	table := Lettered(edited)
	change(table[strings.IndexByte(edited, 'n')].Subscriptions[0])
	w.Apply(table...)
	w.Sleep(time.Hour)
	return w
}

func TestNested_AnInnerFlowReturnsToItsStepInAShorterFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := outerEdited(t, "nz", func(*channel.Subscription) {})
		defer w.Stop()
		w.WantAt("http://z", "inner[]")
		w.WantLetters()
	})
}

func TestNested_AnInnerFlowDoesNotGetItsOwnAnswerOnceItIsNoLongerAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := outerEdited(t, "xynz", func(s *channel.Subscription) { s.Calls, s.Reply = "", &channel.Destination{Channel: "ns/inner"} })
		defer w.Stop()
		w.WantAt("http://inner", "y[]")
		w.WantAt("http://z", "inner[]")
	})
}
