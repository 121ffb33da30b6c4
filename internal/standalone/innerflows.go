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

// Events that a deleted flow has handed to inner flows also keep it draining, and later held. An event that returns while the
// flow is held becomes a dead letter of the inner flow, and still counts as an event of the deleted flow.

// innerPoll is how often inner flows are searched again for the outstanding events of a draining flow.
const innerPoll = 2 * time.Second

// callsFlows reports whether r is a whole channel with a step that awaits an inner flow.
func (r removal) callsFlows() bool {
	return r.sub == nil && slices.ContainsFunc(r.channel.Subscriptions, func(s *channel.Subscription) bool { return s.Calls != "" })
}

// awaitsInnerFlows reports whether r has events in inner flows. r must already be in the tally.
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

// redriveReturned redrives the events that could not return from inner flows because the given removals were held.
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
