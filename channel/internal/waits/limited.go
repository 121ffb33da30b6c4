package waits

import (
	"context"
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/limits"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Only the leader of its journal calls a step with a limit by key, so one process counts, and knows all events that wait:
//
//	event --+-- another process leads --> the inbox --> a task of the leader, which asks again
//	        +-- it gets a ticket -------> the call
//	        '-- else -------------------> the journal, and its line --> grants.go
//
// Its record is that of any waiting event, with the headers of a part.

// WaitingWriter encodes a task's event with its attempts so far: see the engine's TaskWriter.
type WaitingWriter interface {
	WaitingRecord(*flow.Step, ...backend.Header) (backend.Record, error)
}

// fullPause is how long an event waits among the retries if the journal has no room for it.
const fullPause = time.Minute

// Leads reports whether this process makes the limited calls of a step.
func (room *Room) Leads(uid string) bool { return room.terms.led(uid) != nil }

// PrepareLimits makes the side logs of steps with limits after each change of the table, until ctx ends. Finding their leader may take
// seconds, for which the first calls would have to wait.
func (room *Room) PrepareLimits(ctx context.Context, applied <-chan struct{}) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-applied:
		}
		for pauses := (sleep.Backoff{First: time.Millisecond, Max: time.Second}); errors.Is(room.Sides.Supported(), backend.ErrUnavailable); {
			if !pauses.Wait(ctx) {
				return
			}
		}
		for s := range room.Tables.Current().Steps() {
			if ctx.Err() == nil && room.Limits.UsedBy(s) {
				room.prepareLimit(ctx, s.UID)
			}
		}
	}
}

// prepareLimit leaves errors to the first call, which tries again.
func (room *Room) prepareLimit(ctx context.Context, uid string) {
	view := room.Tables.Hold() // so that the step's logs are not deleted meanwhile
	defer view.Release()
	s := view.Step(uid)
	if s == nil || s.StoppedHere() || s.Removed() || s.Channel.Draining || s.Channel.Closed || room.Sides.IsShut() {
		return
	}
	if has, _ := room.Engine.HasInbox(uid); !has && room.Sides.Make(ctx, s, sidelog.JoinInbox) == nil {
		_ = room.Sides.Make(ctx, s, sidelog.JoinJournal)
	}
}

// Admit returns the ticket for an attempt at a step with a limit by key, or else how the event waits.
func (room *Room) Admit(t Task, writer WaitingWriter, s *flow.Step) (engine.Ticket, engine.Outcome) {
	in, line, j := t.Input(), limits.LineAt(s.Channel.Namespace, s.Subscriber, t.At().Event), room.terms.led(s.UID)
	woken, _ := in.Ticket.(*limits.Ticket)
	holder := room.Limits.Holder(woken)
	defer holder.Close()
	// The journal knows nothing of an order by key.
	stays := s.Channel.Ordered && in.Record.Key != "" || room.Sides.IsShut() || errors.Is(room.Sides.Supported(), errors.ErrUnsupported)
	if j != nil || stays {
		if ticket := holder.Take(line); ticket != nil {
			return ticket, engine.Outcome{}
		}
	}
	if !stays {
		switch o, err := room.park(t, writer, s, j, line); {
		case err == nil:
			return nil, o
		case !engine.RefusedForGood(err):
			return nil, engine.Outcome{Verdict: engine.BackendAway}
		}
	}
	holder.WaitIn(line)
	select {
	case <-holder.Granted():
	case <-time.After(engine.ShortWait):
	case <-t.Context().Done():
	}
	if ticket := holder.Take(line); ticket != nil {
		return ticket, engine.Outcome{}
	}
	return nil, engine.WaitFor(max(time.Until(room.Limits.PausedUntil(line)), joinTick))
}

// park stores an event that has to wait in a line. j is nil unless this process leads.
func (room *Room) park(t Task, writer WaitingWriter, s *flow.Step, j *term, line limits.Line) (engine.Outcome, error) {
	e, tried := t.At().Event, t.At().Tried
	key := join.KeyOf(append(t.Input().Position(), t.Input().UID, e.Source, e.ID)...) // the same if the record comes again
	p := join.LimitedPart(key, e.ID, time.Now(), room.Limits.Encode(line))
	if former, _ := join.PartOf(&t.Input().Record.Record); former.Role == join.LimitedRole && t.Input().UID == s.UID && tried.None() {
		p.Since = former.Since // its wait has begun in the inbox, or in another line
	}
	rec, err := writer.WaitingRecord(s, p.Headers()...)
	if rec.Key = ""; err != nil {
		return engine.Outcome{}, err
	}
	if j == nil {
		return engine.EndAs(flow.SetAside), room.Sides.Publish(t.Context(), s, sidelog.JoinInbox, &rec)
	}
	taken, err := j.Post(t.Context(), &p, &rec)
	if !taken {
		return engine.WaitFor(fullPause), nil
	}
	j.lineUp(&p, false) // also after an error: the index has the part
	return engine.EndAs(flow.SetAside), err
}
