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

// A per-key limit can be enforced only by a process that sees all calls. So a step with such a limit is called by just one process, the
// leader of the step's inbox log:
//
//	event --+-- another process leads --> store it in the inbox, so that the leader asks for its permit
//	        +-- it gets a permit -------> call the step
//	        '-- it gets no permit ------> store it in the journal, and queue it for a permit (grants.go)
//
// A throttled event is stored with its retry state, plus the join.Part headers that the journal needs.

// WaitingWriter builds the record in which a task's event waits. The record includes the number of delivery attempts so far.
type WaitingWriter interface {
	WaitingRecord(*flow.Step, ...backend.Header) (backend.Record, error)
}

// fullPause is the retry delay for a throttled event when the journal is full.
const fullPause = time.Minute

// Leads reports whether this process leads the step's journal, and therefore makes its rate-limited calls.
func (co *Coordinator) Leads(uid string) bool { return co.terms.led(uid) != nil }

// PrepareLimits creates the side logs of limited steps after each table change, until ctx ends. Electing a leader for these logs
// can take seconds, which would otherwise delay the first calls.
func (co *Coordinator) PrepareLimits(ctx context.Context, applied <-chan struct{}) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-applied:
		}
		for pauses := (sleep.Backoff{First: time.Millisecond, Max: time.Second}); errors.Is(co.Sides.Supported(), backend.ErrUnavailable); {
			if !pauses.Wait(ctx) {
				return
			}
		}
		for s := range co.Tables.Current().Steps() {
			if ctx.Err() == nil && co.Limits.UsedBy(s) {
				co.prepareLimit(ctx, s.UID)
			}
		}
	}
}

// prepareLimit creates one step's inbox and journal. It ignores errors, because the step's first call tries again.
func (co *Coordinator) prepareLimit(ctx context.Context, uid string) {
	view := co.Tables.Hold() // so that the step's logs are not deleted meanwhile
	defer view.Release()
	s := view.Step(uid)
	if s == nil || s.StoppedHere() || s.Removed() || s.Channel.Draining || s.Channel.Closed || co.Sides.IsShut() {
		return
	}
	if has, _ := co.Engine.HasInbox(uid); !has && co.Sides.Make(ctx, s, sidelog.JoinInbox) == nil {
		_ = co.Sides.Make(ctx, s, sidelog.JoinJournal)
	}
}

// Admit returns a permit to call a step that has a per-key limit. If none is available, the Outcome says how the event waits.
func (co *Coordinator) Admit(t Task, writer WaitingWriter, s *flow.Step) (engine.Permit, engine.Outcome) {
	in, queue, j := t.Input(), limits.QueueAt(s.Channel.Namespace, s.Subscriber, t.At().Event), co.terms.led(s.UID)
	woken, _ := in.Permit.(*limits.Permit)
	holder := co.Limits.Holder(woken)
	defer holder.Close()
	// Throttled events normally wait in the journal. Wait in memory instead if the event must stay in order, or side logs are unavailable.
	stays := s.Channel.Ordered && in.Record.Key != "" || co.Sides.IsShut() || errors.Is(co.Sides.Supported(), errors.ErrUnsupported)
	if j != nil || stays {
		if permit := holder.Take(queue); permit != nil {
			return permit, engine.Outcome{}
		}
	}
	if !stays {
		switch o, err := co.park(t, writer, s, j, queue); {
		case err == nil:
			return nil, o
		case !engine.RefusedForGood(err):
			return nil, engine.Outcome{Verdict: engine.BackendAway}
		}
	}
	holder.WaitIn(queue)
	select {
	case <-holder.Granted():
	case <-time.After(engine.ShortWait):
	case <-t.Context().Done():
	}
	if permit := holder.Take(queue); permit != nil {
		return permit, engine.Outcome{}
	}
	return nil, engine.WaitFor(max(time.Until(co.Limits.PausedUntil(queue)), joinTick))
}

// park stores an event that must wait for a permit. j is nil if another process leads the step; the event then goes to the step's
// inbox.
func (co *Coordinator) park(t Task, writer WaitingWriter, s *flow.Step, j *term, queue limits.Queue) (engine.Outcome, error) {
	e, tried := t.At().Event, t.At().Tried
	key := join.KeyOf(append(t.Input().Position(), t.Input().UID, e.Source, e.ID)...) // stable across redeliveries
	p := join.LimitedPart(key, e.ID, time.Now(), co.Limits.Encode(queue))
	if former, _ := join.PartOf(&t.Input().Record.Record); former.Role == join.LimitedRole && t.Input().UID == s.UID && tried.None() {
		p.Since = former.Since // the event was already waiting, so keep its original start time
	}
	rec, err := writer.WaitingRecord(s, p.Headers()...)
	if rec.Key = ""; err != nil {
		return engine.Outcome{}, err
	}
	if j == nil {
		return engine.EndAs(flow.SetAside), co.Sides.Publish(t.Context(), s, sidelog.JoinInbox, &rec)
	}
	taken, err := j.Post(t.Context(), &p, &rec)
	if !taken {
		return engine.WaitFor(fullPause), nil
	}
	j.enqueue(&p, false) // queue it even if the write failed, because the journal already lists it as waiting
	return engine.EndAs(flow.SetAside), err
}
