package waits

import (
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// This file routes a Broker's events to the workflow runs that listen for them. The events go through the same inbox log as the answers to
// callbacks, so the leader sees events and answers in the order of their arrival:
//
//	Broker --> inbox --> for each matching listen filter (hear) --+-- runs are listening --> copy the event to their mailboxes
//	                                                              '-- no run listens ------> store the event in the journal
//
// If a run starts to listen before a stored event expires, forwardEvents copies the event to that run's mailbox.

// Listeners implements engine.Listeners: it marks and recognizes the Broker events that are meant for a workflow's listen tasks.
type Listeners struct{}

// HeardHeaders returns the record headers that mark a Broker event as input for a workflow's listen tasks.
func (Listeners) HeardHeaders(e *event.Event) []backend.Header {
	now := time.Now()
	p := join.PartFor(join.KeyOf(e.Source, e.ID), join.HeardRole, join.Key{}, e.Source, e.ID, now, now)
	return []backend.Header{p.Header()}
}

func (Listeners) IsHeard(c *flow.Channel, r *backend.Record) bool {
	if !c.IsWorkflow() {
		return false
	}
	p, _ := join.PartOf(r)
	return p.Role == join.HeardRole
}

// hear passes a Broker event from the inbox to the workflow runs whose listen filters match it, or stores it until a run listens.
func (t joinTask) hear(s *flow.Step, heard *pendingPart) engine.Outcome {
	j := t.co.terms.led(s.UID)
	if j == nil {
		return engine.EndAs(flow.GivenBack)
	}
	parts, err := t.recipient.Sort(s, heard.event, heard.Since)
	switch {
	case t.Context().Err() != nil:
		return engine.EndAs(flow.GivenBack)
	case errors.Is(err, event.ErrPayloadUnavailable):
		return engine.Outcome{Verdict: engine.BackendAway} // the event stays in the inbox
	case err != nil:
		t.warnOfUnheard(s, heard.event, err.Error())
	}
	e := flow.ContextOf(heard.event).OnlyRun().On(heard.event)
	if len(parts) > 0 {
		payload.Share(e) // mark the payload as shared, because any number of runs may receive it
	}
	if t.deliver(s, j, parts, e) != nil {
		return engine.Outcome{Verdict: engine.BackendAway}
	}
	if !j.holds() {
		return engine.EndAs(flow.GivenBack) // leadership was lost, and the new leader may have missed our write, so redeliver
	}
	return engine.EndAs(flow.Completed)
}

// deliver sends an event to the runs that listen for it, or stores the event until one does. A duplicate of a delivered event is skipped,
// because by now a different run may be listening on the same key.
func (t joinTask) deliver(s *flow.Step, j *term, parts []join.Part, e *event.Event) error {
	var sent, early []join.Piece
	for _, p := range parts {
		piece := join.Piece{Part: p, Event: e}
		switch mailboxes := j.Listeners(p.Key); {
		case j.WasDelivered(piece):
		case len(mailboxes) == 0:
			early = append(early, piece)
		default:
			if err := t.sendSignals(s, j, mailboxes, []join.Piece{piece}); err != nil {
				return err
			}
			sent = append(sent, piece)
		}
	}
	if err := j.NoteDelivered(t.Context(), sent); err != nil {
		return err
	}
	for _, p := range slices.DeleteFunc(early, j.WasDelivered) { // check again: the loop above may have delivered e through another filter
		if err := t.postToJournal(s, j, &p.Part, e); err != nil {
			return err
		}
		// If e expires while the workflow has dead letters, e is kept in case a redriven run needs it. Look for dead letters now too, and
		// remember the result. By the time e expires, the run may have left the dead letters but not be listening yet.
		t.deadRunsSeen(s, j)
	}
	return nil
}

// forwardEvents sends stored Broker events to the workflow runs that now listen for them. If none does, it deletes the expired events.
func (t joinTask) forwardEvents(s *flow.Step, whole *join.Whole) engine.Outcome {
	c := t.lease()
	mailboxes := c.term.Listeners(c.Key)
	if len(mailboxes) == 0 {
		return t.expireSignals(s, whole)
	}
	events := slices.DeleteFunc(slices.Clone(whole.Pieces), func(p join.Piece) bool { return p.Outcome == join.Missing || c.term.WasDelivered(p) })
	if t.sendSignals(s, c.term, mailboxes, events) != nil || c.term.NoteDelivered(t.Context(), events) != nil {
		t.releaseParts(c.charged) // free the memory, since the retry may be a long way off
		return engine.Outcome{Verdict: engine.BackendAway}
	}
	return engine.EndAs(flow.Completed)
}

func (t joinTask) sendSignals(s *flow.Step, j *term, mailboxes []join.Key, events []join.Piece) error {
	var all errgroup.Group
	all.SetLimit(movesAtOnce)
	for _, mailbox := range mailboxes {
		for _, p := range events {
			all.Go(func() (err error) {
				defer panics.AsError(&err)
				name, _ := p.Names()
				signal := join.PartFor(mailbox, join.LetterRole, name, p.Event.Source, p.Event.ID, p.Since, time.Now().Add(signalTTL))
				signal.Late = p.Late
				return t.postToJournal(s, j, &signal, p.Event)
			})
		}
	}
	return all.Wait()
}

// postToJournal stores an event for a run. A rejected event causes a warning, not an error. postToJournal is safe for concurrent use.
func (t joinTask) postToJournal(s *flow.Step, j *term, p *join.Part, e *event.Event) error {
	rec, err := t.co.Codec.Encode(t.Context(), s.Channel, e, p.Header())
	taken := false
	if rec.Key = ""; err == nil {
		taken, err = j.Post(t.Context(), p, &rec)
	}
	switch {
	case engine.RefusedForGood(err):
		t.warnOfUnheard(s, e, err.Error())
	case err != nil:
		return err
	case !taken && p.Deadline.After(time.Now()):
		t.warnOfUnheard(s, e, `too many events wait for a run: see "sidestep joins list"`)
	}
	return nil
}

// sortingWait limits how long a run's wake-up is delayed to let earlier inbox records reach the run's mailbox first.
const sortingWait = 5 * time.Second

// awaitEarlierSignals waits until all inbox records received so far are processed, and is called before a run is woken. Records are
// processed concurrently. Without this wait, the run could see an answer but miss an event that arrived before it.
func (t joinTask) awaitEarlierSignals() {
	c, began := t.lease(), time.Now()
	c.term.unsorted.Delete(t.Input().Record) // the task must not wait for its own record
	for backoff := (sleep.Backoff{First: time.Millisecond, Max: joinTick}); time.Since(began) < sortingWait; {
		if c.term.hasSorted(began) && c.term.Widen(c.Claim) || !backoff.Wait(c.term.ctx) {
			return
		}
	}
}

// hasSorted reports whether the inbox records that were received by the given time are all processed.
func (j *term) hasSorted(by time.Time) bool {
	sorted := true
	j.unsorted.Range(func(_, received any) bool {
		sorted = received.(time.Time).After(by)
		return sorted
	})
	return sorted
}

// expireSignals deletes the expired answers and events under a key that no workflow run is waiting on. It keeps the rest, because their run
// may still come: it may be executing, or about to be stored in the journal.
func (t joinTask) expireSignals(s *flow.Step, whole *join.Whole) engine.Outcome {
	c := t.lease()
	var gone, staying []join.Part
	var overdue []join.Piece
	for _, p := range whole.Pieces {
		switch {
		case p.Outcome == join.Missing:
		case p.Deadline.After(time.Now()):
			staying = append(staying, p.Part)
		default:
			gone, overdue = append(gone, p.Part), append(overdue, p)
		}
	}
	switch {
	case t.keepOverdue(s, overdue) != nil:
		return engine.Outcome{Verdict: engine.BackendAway}
	case len(staying) == 0,
		c.Reason != join.TimedOut && c.Reason != join.Complete: // an operator has ended the wait, or the join is full
		return engine.EndAs(flow.Completed)
	case len(gone) == 0:
		c.term.Keep(c.Claim, staying)
	case c.term.Withdraw(t.Context(), gone, staying) != nil:
		return engine.Outcome{Verdict: engine.BackendAway}
	}
	c.Release()
	return engine.EndAs(flow.Completed)
}

func (t joinTask) warnOfUnheard(s *flow.Step, e *event.Event, why string) {
	if t.co.Logger.MayWarn(s.UID) {
		t.co.Logger.Warn("events for the listens of a workflow are dropped", "subscription", s.FullName(), "event", e.ID, "source", e.Source, "reason", why)
	}
}
