package flow

import (
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter"
)

// Broker matches events against the Triggers of one Knative Broker.
type Broker struct {
	Channel  *Channel
	triggers []*Step // the steps of all Triggers and listening workflows
	index    *filter.Index
	// followers lists the Triggers that a sidecar may call without going through the Broker. byUID holds their steps.
	followers []Follower
	byUID     map[string]*Step

	hasApproval bool
}

// addBrokers finds all Brokers in the table, and their Triggers.
func (v *View) addBrokers() {
	for _, c := range v.table.Channels {
		if c.Broker && !c.Draining {
			v.brokers[c] = &Broker{Channel: c}
		}
	}
	if len(v.brokers) == 0 {
		return
	}
	filters := make(map[*Broker][]*filter.Filter)
	for _, c := range v.table.Channels {
		if c.Draining || len(c.Subscriptions) == 0 {
			continue
		}
		s, t := v.steps[c.Subscriptions[0].UID], c.Trigger
		if w := s.Workflow; w != nil && len(w.Listens) > 0 && !c.Closed {
			t = &Trigger{Broker: w.Broker, Filter: w.brokerFilter()}
		}
		if t == nil {
			continue
		}
		if b := v.Broker(t.Broker); b != nil {
			b.triggers, filters[b] = append(b.triggers, s), append(filters[b], t.Filter)
		}
	}
	for _, b := range v.brokers {
		b.index = filter.NewIndex(filters[b])
	}
}

// addFollowers finds the Triggers whose subscribers our sidecar may call directly with a step's answer, bypassing the Broker. A Trigger
// qualifies only if no other Trigger can match the same events. The sidecar does not know the other Triggers, so they would miss the event.
func (b *Broker) addFollowers() {
	if b.Channel.ShortCircuit == Never {
		return
	}
	b.byUID = make(map[string]*Step)
	for i, alone := range b.index.Alone() {
		s := b.triggers[i]
		if !alone || !s.Can(SkipLog) || !s.Can(RunInPod) {
			continue
		}
		if conditions, ok := s.Channel.Trigger.Filter.Plain(); ok {
			b.followers, b.byUID[s.UID] = append(b.followers, Follower{s.Subscription, conditions}), s
		}
	}
}

// Wanted returns the steps of the Triggers and listening workflows whose filters match e.
func (b *Broker) Wanted(e *event.Event) (steps []*Step) {
	b.index.Match(e, func(i int) { steps = append(steps, b.triggers[i]) })
	return steps
}
