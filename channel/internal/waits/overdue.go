package waits

import (
	"errors"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// This file keeps events for dead-lettered workflow runs. Such a run is not listening, so events meant for it expire, yet it needs them
// after a redrive. While a workflow has dead letters, its expired events are therefore kept as long as dead letters are. Only redriven
// runs can receive them, so a stale event cannot wake a new run.

// deadRuns caches whether a workflow has dead letters.
type deadRuns struct {
	mu          sync.Mutex
	asked, seen time.Time
}

// deadRunsSeen returns when workflow s was last seen to have dead letters. After a backend error, it assumes that s has some.
func (t joinTask) deadRunsSeen(s *flow.Step, j *term) time.Time {
	const pollInterval = 5 * time.Second
	d := &j.deadRuns
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Since(d.asked) >= pollInterval {
		lag, err := t.co.Backend.Lag(t.Context(), sidelog.Name(s, sidelog.DeadLetters), s.UID)
		if d.asked = time.Now(); lag.Records > 0 || err != nil && !errors.Is(err, backend.ErrNotFound) {
			d.seen = d.asked
		}
	}
	return d.seen
}

// keepOverdue saves events that expired with no run listening, in case a dead-lettered run needs them after a redrive.
func (t joinTask) keepOverdue(s *flow.Step, pieces []join.Piece) error {
	c, early := t.lease(), t.recipient.EarlyEvent()
	for _, p := range pieces {
		// Keep only events that are meant for a specific run, that is, whose listen filter has a correlation. We recognize them by their
		// deadline: they were allowed to wait for EarlyEvent, whereas other events expire at once.
		isEarly := p.Role == join.EventRole && !p.Late && p.Deadline.Sub(p.Since) > early/2 && !c.term.WasDelivered(p)
		until := p.Since.Add(signalTTL + t.co.LettersKeptFor(s.Channel)) // add signalTTL, as the run may have failed after the event came
		switch {
		case c.Reason != join.TimedOut, !isEarly && p.Role != join.LetterRole, time.Until(until) < time.Second:
		case t.deadRunsSeen(s, c.term).Before(p.Since.Add(-early)):
		case !c.term.HasRoomForOverdue():
			t.warnOfUnheard(s, p.Event, "too many events are kept for dead letters: redrive or drop those")
		default:
			if err := t.postToJournal(s, c.term, new(p.AsOverdue(until)), p.Event); err != nil {
				t.releaseParts(c.charged) // free the memory, since the retry may be a long way off
				return err
			}
		}
	}
	return nil
}
