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

// A run that is a dead letter listens to nothing, and may not even know yet what it will listen to. So while a workflow has
// dead letters, each event whose time is up is kept for as long as they are. It moves to a key that only redriven runs
// listen to: a new run must not be woken by an event of last week.

// deadRuns is what a term knows about the dead letters of its workflow.
type deadRuns struct {
	mu          sync.Mutex
	asked, seen time.Time
}

// deadRunsSeen returns when the workflow s was last seen to have dead letters. If the backend does not say, it may have some.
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

// keepOverdue keeps those of some pieces whose time is up that a dead run may want.
func (t joinTask) keepOverdue(s *flow.Step, pieces []join.Piece) error {
	c, early := t.lease(), t.recipient.EarlyEvent()
	for _, p := range pieces {
		// An event without a correlation is for no run in particular, and has not waited at all.
		isEarly := p.Role == join.EventRole && !p.Late && p.Deadline.Sub(p.Since) > early/2 && !c.term.WasDelivered(p)
		until := p.Since.Add(signalTTL + t.co.LettersKeptFor(s.Channel)) // the run may have failed after the event
		switch {
		case c.Reason != join.TimedOut, !isEarly && p.Role != join.LetterRole, time.Until(until) < time.Second:
		case t.deadRunsSeen(s, c.term).Before(p.Since.Add(-early)):
		case !c.term.HasRoomForOverdue():
			t.warnOfUnheard(s, p.Event, "too many events are kept for dead letters: redrive or drop those")
		default:
			if err := t.postToJournal(s, c.term, new(p.AsOverdue(until)), p.Event); err != nil {
				t.releaseParts(c.charged) // the task may wait for long
				return err
			}
		}
	}
	return nil
}
