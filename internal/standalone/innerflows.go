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

// A step of flow A can call flow B, the inner flow. If A is removed, we must not delete it while B still has some of A's events. If B
// finishes an event after A has stopped delivering, the event becomes a dead letter of B. That dead letter also blocks A's deletion.

// innerPoll is how often we check whether a removed flow still has events inside the nested flows that it called.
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

// redriveReturned runs when an operator asks to deliver a removed flow's events. While that flow was stopped, the nested flows that it had
// called could not send results back, and stored them as dead letters. redriveReturned retries those dead letters.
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
