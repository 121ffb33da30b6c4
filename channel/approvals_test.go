package channel_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// forwarder returns a channel that hands its events to the channel with a log.
func forwarder(namespace, log string) *channel.Channel {
	return &channel.Channel{Namespace: namespace, Name: "forwarder", Subscriptions: []*channel.Subscription{{
		UID: namespace, Namespace: namespace, Name: "forwarder", Reply: &channel.Destination{Channel: log},
	}}}
}

func TestBroker_DropsASendersAnswerOnlyIfATriggerAnswersLate(t *testing.T) {
	for name, tt := range map[string]struct {
		within  time.Duration
		through string // the namespace of a forwarder
		run     flow.Run
		shipped int
	}{
		"a sender":                      {within: time.Hour},
		"a flow of another namespace":   {within: time.Hour, through: "other"},
		"a flow of its namespace":       {within: time.Hour, through: "ns", run: flow.NewRun(ev("1"), "entry"), shipped: 1},
		"a sender, through such a flow": {within: time.Hour, through: "ns"},
		"a Trigger's reply over HTTP":   {within: time.Hour, run: flow.NewRun(ev("1"), "entry"), shipped: 1},
		"no Trigger answers late":       {shipped: 1},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			c := broker(t, channel.Always, [2]string{"approve", "placed"}, [2]string{"ship", ""})
			c[1].Subscriptions[0].AnswersWithin = tt.within
			c[2].Trigger.Filter, _ = filter.New(filter.Spec{Attributes: map[string]string{channel.ChoiceAttribute: "approved"}})
			w.step("http://approve", accept)
			w.step("http://ship", accept)
			entrance := c[0]
			if tt.through != "" {
				entrance = forwarder(tt.through, "ns/b")
				c = append(c, entrance)
			}
			w.apply(c...)
			e := typed("1", "placed").With(event.Attribute{Name: channel.ChoiceAttribute, Value: "approved"})
			check(w.d.Publish(t.Context(), entrance, tt.run.On(e)))
			w.sleep(time.Minute)
			w.wantCalls("http://approve", 1)
			w.wantCalls("http://ship", tt.shipped)
		})
	}
}

func TestSequence_AFlowOfAnotherNamespaceCannotSkipItsApproval(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		c, other := asSequence("order", sequence(2, channel.Always, nil)), forwarder("other", "ns/c1")
		c[0].Subscriptions[0].AnswersWithin = time.Hour
		w.step("http://s1", accept)
		w.apply(append(c, other)...)
		check(w.d.Publish(t.Context(), other, ev("1")))
		w.sleep(time.Minute)
		w.wantCalls("http://s1", 0)
	})
}

func TestSequence_CarriesNoSendersAnswerPastAnInnerApproval(t *testing.T) {
	for within, want := range map[time.Duration]string{0: "s4[{answer approved}]", time.Hour: "s4[]"} {
		bubble(t, within.String(), func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			c := nested(w, channel.Always)
			carrying(channel.ChoiceAttribute, c[:3])
			c[3].Subscriptions[0].AnswersWithin = within
			w.apply(c...)
			w.publish("c0", ev("1").With(event.Attribute{Name: channel.ChoiceAttribute, Value: "approved"}))
			w.sleep(time.Minute)
			w.wantAt("http://s2", want)
		})
	}
}
