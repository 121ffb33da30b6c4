package standalone

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	flows "github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
)

// A step can call another flow, the inner flow. A removed flow is not deleted while any of its events are in inner flows. An
// event that returns after the removed flow has stopped delivering becomes a dead letter of the inner flow, but is still counted
// as an event of the removed flow.

// innerPoll is how often a draining flow is checked for events that are still in the flows that it has called.
const innerPoll = 2 * time.Second

// callsFlows reports whether r is a removed channel with a step that calls another flow.
func (r removal) callsFlows() bool {
	return r.sub == nil && slices.ContainsFunc(r.channel.Subscriptions, func(s *channel.Subscription) bool { return s.Calls != "" })
}

// awaitsInnerFlows reports whether any of r's events are still in flows that its steps have called. l.tally must have an entry for r.
func (l *reconciler) awaitsInnerFlows(ctx context.Context, r removal) (bool, error) {
	known, pause := l.tally.of[r.key()], innerPoll
	if r.state() == remover.Held {
		pause = heldPoll
	}
	if known.inner == 0 || time.Since(known.searched) >= pause {
		events := make(remover.Events)
		if err := events.AddInInnerFlows(ctx, l.backend, &l.state.Table, r.channel); err != nil {
			return false, fmt.Errorf("look for events of %s in inner flows: %w", r, err)
		}
		known.inner, known.searched = int64(len(events)), time.Now()
	}
	return known.inner > 0, nil
}

// redriveReturned redrives the events that became dead letters because an inner flow could not return them to a removed channel.
func (l *reconciler) redriveReturned(ctx context.Context, removals []removal) error {
	if removals = slices.DeleteFunc(removals, func(r removal) bool { return !r.callsFlows() }); len(removals) == 0 {
		return nil
	}
	logs := logsOf(removals)
	err := l.dispatcher.Redrive(ctx, channel.LetterChoice{
		Of:     func(log string, _ *channel.Subscription) bool { return slices.Contains(logs, log) },
		Stored: true,
		Inner:  func(string) bool { return true },
		Fits: func(letter *channel.Letter) bool {
			if letter.Cause != flows.StepRemoved || letter.Event == nil {
				return false
			}
			to, _ := flows.ContextOf(letter.Event).Return()
			return slices.ContainsFunc(removals, func(r removal) bool { return remover.IsReturnTo(to, r.channel) })
		},
	}, 0, func(channel.LetterProgress) {})
	if err != nil {
		return fmt.Errorf("the flow delivers again, but its dead letters in inner flows still need a redrive: %w", err)
	}
	return nil
}
