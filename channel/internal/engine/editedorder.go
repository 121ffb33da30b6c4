package engine

import (
	"context"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// An event may be waiting for its Sequence's first step when an edit reorders the steps. It takes the new order, unless its record is
// redelivered: a step may then have seen it in the old order. But the first delivery may just as well have taken the new order, and lost
// its ack. So each delivery proposes an order in the payload store, and all follow the first proposal.

// agreeOnOrder sets p.Chosen if another copy of the event has chosen a different order of steps than this one would.
func (t *task) agreeOnOrder(p *flow.Place) error {
	intents := t.r.eng.intents
	if intents == nil || p.Redriven || t.keepsOrderAt(p.Step) {
		return nil
	}
	own := t.view.Reordered(*p)
	if own == "" {
		return nil
	} else if p.Redelivered {
		own = p.Way.Order()
	}
	run := flow.RunOf(t.at.Event)
	name := intentName{p.Step.Channel.Namespace, scope.Of(run.Entry, run.Key("order", p.Step.Part.Flow, string(p.Way.Order())))}
	ctx, cancel := context.WithTimeout(t.r.work, noteTimeout)
	defer cancel()
	first, err := intents.store.FirstNote(ctx, name.Namespace, name.note(), []byte(own), intentTTL, func([]byte) bool { return true })
	if err != nil {
		return fmt.Errorf("store the order of an event's steps: %w", err)
	}
	if intents.deleteLater(name); flow.Steps(first) != own {
		p.Chosen = flow.Steps(first)
	}
	return nil
}

// awaitStore makes the event at s wait, because it cannot be rerouted without the payload store. An event that may have begun in an older
// order of steps waits in memory. In a side log it would no longer count as redelivered, and would take the new order.
func (t *task) awaitStore(s *flow.Step) Outcome {
	p := t.placeAt(s)
	return waitFor(t.at.pause(p.Redelivered && t.view.Reordered(p) != ""))
}
