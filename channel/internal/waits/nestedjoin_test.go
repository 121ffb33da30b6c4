package waits_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// joiningAs returns a Parallel that joins two branches and has no reply. Its channel and subscription names begin with prefix.
func joiningAs(prefix string, spec *join.Spec) []*channel.Channel {
	all := Joining(2, spec)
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

func TestNestedJoin_JoinsNestAsDeepAsFlowsDo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://b0", AnswerAs("b0"))
		w.Step("http://b1", After(time.Minute, AnswerAs("b1")))
		w.Step("http://reply", Accept)
		spec := &join.Spec{Within: 10 * time.Minute}
		table := Joining(2, spec)
		for depth := range flow.MaxReturns {
			branch := table[len(table)-2].Subscriptions[0]
			branch.Subscriber, branch.Calls = nil, fmt.Sprintf("ns/%d-p", depth)
			table = append(table, joiningAs(fmt.Sprint(depth, "-"), spec)...)
			// Delay the other branch so that the nested one finishes first. Each joined event then has the innermost flow's context.
			own := table[len(table)-1].Subscriptions[0].Subscriber
			own.URL += fmt.Sprint("/", depth)
			w.Step(own.URL, After(time.Minute/time.Duration(depth+2), AnswerAs("b1")))
		}
		w.Apply(table...)
		w.Publish("p", NewEvent("1"))
		time.Sleep(20 * time.Minute)
		w.WantLetters()
		got := w.Called("http://reply")
		if len(got) != 1 || strings.Count(string(got[0].Event.Data), `"b1:1"`) != flow.MaxReturns+1 {
			t.Errorf("the reply has got %d events, want one with the answers of all %d joins", len(got), flow.MaxReturns+1)
		}
	})
}

// outerJoin returns a Sequence with three steps: s0, a Parallel that joins b0 and b1, and s2. A second Sequence has s3 and s4.
func outerJoin(w *PayloadWorld, spec join.Spec) (table []*channel.Channel, second *channel.Subscription) {
	c, parallel := Nested(w, channel.Always), Joining(2, &spec)
	c[1].Subscriptions[0].Calls = "ns/p"
	w.Step("http://b0", AnswerAs("b0"))
	w.Step("http://reply", Accept)
	return slices.Concat(c, parallel), parallel[2].Subscriptions[0]
}

func TestNestedJoin_ABranchThatHandsItsEventOverDoesNotContinueTheOuterFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		table, second := outerJoin(w, join.Spec{Within: time.Hour})
		second.Subscriber, second.Reply = nil, &channel.Destination{Channel: "ns/c3"}
		w.Apply(table...)
		w.Publish("c0", NewEvent("1"))
		w.WantAt("http://s4", "s3[]")
		if calls := w.Called("http://s2"); len(calls) != 1 || calls[0].Event.Type != join.Type {
			t.Errorf("the last outer step got %+v, want the joined event alone", calls)
		}
	})
}

func TestNestedJoin_ARestoredParallelReceivesTheFailureOfItsInnerFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		flows := func() (inner, parallel []*channel.Channel) {
			table, second := outerJoin(w, join.Spec{Within: 24 * time.Hour, Continue: true})
			second.Subscriber, second.Calls = nil, "ns/c3"
			w.Step("http://s4", Status(400, "no"))
			return table[3:5], table[5:]
		}
		w.Apply(Pausing(slices.Concat(flows()), "u3")...)
		w.Publish("p", NewEvent("1"))
		w.Sleep(time.Minute)
		inner, held := flows()
		for _, c := range held {
			c.Draining = true
		}
		if _, err := w.Dispatcher.Apply(&channel.Table{Channels: inner, Held: held}); err != nil {
			t.Fatal(err)
		}
		w.Sleep(time.Minute)
		w.WantAt("http://s4", "s3[]")
		w.Apply(slices.Concat(flows())...)
		w.Sleep(time.Minute)
		if got := w.Called("http://reply"); len(got) != 1 || !strings.Contains(string(got[0].Event.Data), `"failed"`) {
			t.Errorf("the reply has got %+v, want the joined event with the failure", got)
		}
	})
}

func TestNestedJoin_ARedrivenStragglerDoesNotContinueTheOuterFlowAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		table, _ := outerJoin(w, join.Spec{Within: time.Minute, Continue: true})
		w.World.Step("http://b1", After(3*time.Minute, AnswerAs("b1")))
		w.Apply(table...)
		w.Publish("c0", NewEvent("1"))
		w.Sleep(10 * time.Minute)
		w.RedriveAll()
		w.Sleep(time.Minute)
		if replies, outer := len(w.Called("http://reply")), len(w.Called("http://s2")); replies != 2 || outer != 1 {
			t.Errorf("the Parallel's reply got %d events and the outer step %d, want 2 and 1", replies, outer)
		}
	})
}
