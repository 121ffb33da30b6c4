package channel_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// joiningAs is joining with names of its own: each channel and subscription begins with prefix, and has no reply.
func joiningAs(prefix string, spec *join.Spec) []*channel.Channel {
	all := joining(2, spec)
	for _, c := range all {
		c.Name = prefix + c.Name
		for _, s := range c.Subscriptions {
			s.UID, s.Name, s.Part.Flow = prefix+s.UID, prefix+s.Name, prefix+s.Part.Flow
			if s.Reply.Channel = strings.Replace(s.Reply.Channel, "ns/", "ns/"+prefix, 1); !s.Part.Filter {
				s.Reply = nil
			}
		}
	}
	return all
}

func TestJoinsNestAsDeepAsFlowsDo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://b0", answerAs("b0"))
		w.step("http://b1", after(time.Minute, answerAs("b1")))
		w.step("http://reply", accept)
		spec := &join.Spec{Within: time.Hour}
		table := joining(2, spec)
		for depth := range flow.MaxReturns {
			branch := table[len(table)-2].Subscriptions[0]
			branch.Subscriber, branch.Calls = nil, fmt.Sprintf("ns/%d-p", depth)
			table = append(table, joiningAs(fmt.Sprint(depth, "-"), spec)...)
			// The nested branch is the faster one, so that each joined event has the context of the innermost.
			own := table[len(table)-1].Subscriptions[0].Subscriber
			own.URL += fmt.Sprint("/", depth)
			w.step(own.URL, after(time.Minute/time.Duration(depth+2), answerAs("b1")))
		}
		w.apply(table...)
		w.publish("p", ev("1"))
		time.Sleep(2 * time.Hour)
		w.wantLetters()
		got := w.called("http://reply")
		if len(got) != 1 || strings.Count(string(got[0].event.Data), `"b1:1"`) != flow.MaxReturns+1 {
			t.Errorf("the reply has got %d events, want one with the answers of all %d joins", len(got), flow.MaxReturns+1)
		}
	})
}

// outerJoin returns an outer Sequence of s0, a Parallel that joins b0 and b1, and s2. The Sequence of s3 and s4 is there too.
func outerJoin(w *payloadWorld, spec join.Spec) (table []*channel.Channel, second *channel.Subscription) {
	c, parallel := nested(w, channel.Always), joining(2, &spec)
	c[1].Subscriptions[0].Calls = "ns/p"
	w.step("http://b0", answerAs("b0"))
	w.step("http://reply", accept)
	return slices.Concat(c, parallel), parallel[2].Subscriptions[0]
}

func TestABranchThatHandsItsEventOverDoesNotContinueTheOuterFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		table, second := outerJoin(w, join.Spec{Within: time.Hour})
		second.Subscriber, second.Reply = nil, &channel.Destination{Channel: "ns/c3"}
		w.apply(table...)
		w.publish("c0", ev("1"))
		w.wantAt("http://s4", "s3[]")
		if calls := w.called("http://s2"); len(calls) != 1 || calls[0].event.Type != join.Type {
			t.Errorf("the last outer step got %+v, want the joined event alone", calls)
		}
	})
}

func TestAHeldParallelHearsOfAFailureInItsInnerFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		flows := func() (inner, parallel []*channel.Channel) {
			table, second := outerJoin(w, join.Spec{Within: 24 * time.Hour, Continue: true})
			second.Subscriber, second.Calls = nil, "ns/c3"
			w.step("http://s4", status(400, "no"))
			return table[3:5], table[5:]
		}
		w.apply(pausing(slices.Concat(flows()), "u3")...)
		w.publish("p", ev("1"))
		w.sleep(time.Minute)
		inner, held := flows()
		for _, c := range held {
			c.Draining = true
		}
		if _, err := w.d.Apply(&channel.Table{Channels: inner, Held: held}); err != nil {
			t.Fatal(err)
		}
		w.sleep(time.Minute)
		w.wantAt("http://s4", "s3[]")
		w.apply(slices.Concat(flows())...)
		w.sleep(time.Minute)
		if got := w.called("http://reply"); len(got) != 1 || !strings.Contains(string(got[0].event.Data), `"failed"`) {
			t.Errorf("the reply has got %+v, want the joined event with the failure", got)
		}
	})
}

func TestARedrivenStragglerDoesNotContinueTheOuterFlowAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		table, _ := outerJoin(w, join.Spec{Within: time.Minute, Continue: true})
		w.world.step("http://b1", after(3*time.Minute, answerAs("b1")))
		w.apply(table...)
		w.publish("c0", ev("1"))
		w.sleep(10 * time.Minute)
		w.redriveAll()
		w.sleep(time.Minute)
		if replies, outer := len(w.called("http://reply")), len(w.called("http://s2")); replies != 2 || outer != 1 {
			t.Errorf("the Parallel's reply got %d events and the outer step %d, want 2 and 1", replies, outer)
		}
	})
}

func TestACarriedSubjectSurvivesAJoin(t *testing.T) {
	joinTest(t, func(w *world) {
		w.apply(carrying("subject", joining(2, &join.Spec{Within: time.Hour}))...)
		w.publish("p", ev("1").With(event.Attribute{Name: "subject", Value: "order-7"}))
		w.publish("p", ev("2"))
		time.Sleep(time.Minute)
		var got []string
		for _, c := range w.called("http://reply") {
			got = append(got, c.event.Get("subject"))
		}
		if slices.Sort(got); !slices.Equal(got, []string{"2", "order-7"}) {
			w.t.Errorf("the subjects are %q", got)
		}
	})
}

func TestTheCallerOfAJoinThatTimedOutHearsOfItsRedrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://b0", answerAs("b0"))
		w.step("http://reply", accept)
		c := joining(2, &join.Spec{Within: 10 * time.Second})
		c[0].Name = "c0"
		w.apply(pausing(c, "b1")...)
		answer := w.ask(ev("1"))
		if got := answer(); !strings.Contains(got, "in vain") {
			t.Errorf("the caller has %q", got)
		}
		w.redriveAll()
		if got, replies := answer(), w.called("http://reply"); len(replies) != 1 || got != replies[0].event.ID {
			t.Errorf("the caller has %q, and the reply %+v", got, replies)
		}
	})
}

// outerEdited runs a slow inner flow as the third of four steps, and edits the outer flow meanwhile.
func outerEdited(t *testing.T, edited string, change func(*channel.Subscription)) *payloadWorld {
	w := newPayloadWorld(t)
	for _, letter := range []string{"x", "y", "z"} {
		w.step("http://"+letter, anew(letter))
	}
	w.world.step("http://inner", after(5*time.Minute, anew("inner")))
	w.apply(lettered("xynz")...)
	w.publish("c0", ev("1"))
	w.sleep(time.Minute)
	table := lettered(edited)
	change(table[strings.IndexByte(edited, 'n')].Subscriptions[0])
	w.apply(table...)
	w.sleep(time.Hour)
	return w
}

func TestAnInnerFlowReturnsToItsStepInAShorterFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := outerEdited(t, "nz", func(*channel.Subscription) {})
		defer w.stop()
		w.wantAt("http://z", "inner[]")
		w.wantLetters()
	})
}

func TestAnInnerFlowDoesNotGetItsOwnAnswerOnceItIsNoLongerAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := outerEdited(t, "xynz", func(s *channel.Subscription) { s.Calls, s.Reply = "", &channel.Destination{Channel: "ns/inner"} })
		defer w.stop()
		w.wantAt("http://inner", "y[]")
		w.wantAt("http://z", "inner[]")
	})
}
