package engine_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// forwarder returns a channel that forwards its events to the given log.
func forwarder(namespace, log string) *channel.Channel {
	return &channel.Channel{Namespace: namespace, Name: "forwarder", Subscriptions: []*channel.Subscription{{
		UID: namespace, Namespace: namespace, Name: "forwarder", Reply: &channel.Destination{Channel: log},
	}}}
}

func TestApproval_ABrokerDropsASendersChoiceOnlyIfATriggerAnswersLate(t *testing.T) {
	for name, tt := range map[string]struct {
		within  time.Duration
		through string // if set, the event arrives through a forwarding channel in this namespace
		run     flow.Run
		shipped int
	}{
		"a sender":                      {within: time.Hour},
		"a flow of another namespace":   {within: time.Hour, through: "other"},
		"a flow of its namespace":       {within: time.Hour, through: "ns", run: flow.NewRun(NewEvent("1"), "entry"), shipped: 1},
		"a sender, through such a flow": {within: time.Hour, through: "ns"},
		"a Trigger's reply over HTTP":   {within: time.Hour, run: flow.NewRun(NewEvent("1"), "entry"), shipped: 1},
		"no Trigger answers late":       {shipped: 1},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			c := Broker(t, channel.Always, [2]string{"approve", "placed"}, [2]string{"ship", ""})
			c[1].Subscriptions[0].AnswersWithin = tt.within
			c[2].Trigger.Filter, _ = filter.New(filter.Spec{Attributes: map[string]string{channel.ChoiceAttribute: "approved"}})
			w.Step("http://approve", Accept)
			w.Step("http://ship", Accept)
			entrance := c[0]
			if tt.through != "" {
				entrance = forwarder(tt.through, "ns/b")
				c = append(c, entrance)
			}
			w.Apply(c...)
			e := Typed("1", "placed").With(event.Attribute{Name: channel.ChoiceAttribute, Value: "approved"})
			Check(w.Dispatcher.Publish(t.Context(), entrance, tt.run.On(e)))
			w.Sleep(time.Minute)
			w.WantCalls("http://approve", 1)
			w.WantCalls("http://ship", tt.shipped)
		})
	}
}

func TestApproval_CannotBeSkippedFromAnotherNamespace(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		c, other := AsSequence("order", Sequence(2, channel.Always, nil)), forwarder("other", "ns/c1")
		c[0].Subscriptions[0].AnswersWithin = time.Hour
		w.Step("http://s1", Accept)
		w.Apply(append(c, other)...)
		Check(w.Dispatcher.Publish(t.Context(), other, NewEvent("1")))
		w.Sleep(time.Minute)
		w.WantCalls("http://s1", 0)
	})
}

func TestApproval_InAnInnerFlowDropsTheSendersCarriedChoice(t *testing.T) {
	for within, want := range map[time.Duration]string{0: "s4[{answer approved}]", time.Hour: "s4[]"} {
		Bubble(t, within.String(), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			c := Nested(w, channel.Always)
			Carrying(channel.ChoiceAttribute, c[:3])
			c[3].Subscriptions[0].AnswersWithin = within
			w.Apply(c...)
			w.Publish("c0", NewEvent("1").With(event.Attribute{Name: channel.ChoiceAttribute, Value: "approved"}))
			w.Sleep(time.Minute)
			w.WantAt("http://s2", want)
		})
	}
}
