package flow

import (
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter"
)

// Broker finds the Triggers of a Broker that want an event.
type Broker struct {
	Channel  *Channel
	triggers []*Step // the step of each, and the workflows that listen
	index    *filter.Index
	// followers may get an answer within a pod; byUID are their steps.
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

// addFollowers finds the Triggers that a pod can choose by itself. A pod does not know the other
// Triggers' filters, so no other Trigger may want the same events as a follower.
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

// Wanted returns the steps of the Triggers and listening workflows that want e.
func (b *Broker) Wanted(e *event.Event) (steps []*Step) {
	b.index.Match(e, func(i int) { steps = append(steps, b.triggers[i]) })
	return steps
}
