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

// This file brings the events of a Broker to the runs that listen. They come through the inbox, as the answers of links
// do, so that the leader knows which was first:
//
//	Broker --> the inbox --hear, for each filter that wants it--+--> the mailboxes of the runs that listen
//	                                                            '--> it waits for a listener --forwardEvents--> mailboxes

// HeardHeaders returns the headers of a Broker's record for the listens of a workflow.
func (*Room) HeardHeaders(e *event.Event) []backend.Header {
	now := time.Now()
	p := join.PartFor(join.KeyOf(e.Source, e.ID), join.HeardRole, join.Key{}, e.Source, e.ID, now, now)
	return []backend.Header{p.Header()}
}

func (*Room) IsHeard(c *flow.Channel, r *backend.Record) bool {
	if !c.IsWorkflow() {
		return false
	}
	p, _ := join.PartOf(r)
	return p.Role == join.HeardRole
}

// hear puts an event of the inbox into the journal.
func (t visit) hear(s *flow.Step, heard *pendingPart) engine.Outcome {
	j := t.room.terms.led(s.UID)
	if j == nil {
		return engine.EndAs(flow.GivenBack)
	}
	parts, err := t.recipient.Sort(s, heard.event, heard.Since)
	switch {
	case t.Context().Err() != nil:
		return engine.EndAs(flow.GivenBack)
	case errors.Is(err, event.ErrPayloadUnavailable):
		return engine.Outcome{Verdict: engine.BackendAway} // it stays in the inbox
	case err != nil:
		t.warnOfUnheard(s, heard.event, err.Error())
	}
	e := flow.ContextOf(heard.event).OnlyRun().On(heard.event)
	if len(parts) > 0 {
		payload.Share(e) // any number of runs may get it
	}
	for _, p := range parts {
		pieces := []join.Piece{{Part: p, Event: e}}
		if mailboxes := j.Listeners(p.Key); len(mailboxes) > 0 {
			err = t.sendMail(s, j, mailboxes, pieces)
		} else {
			err = t.postToJournal(s, j, &p, e)
		}
		if err != nil {
			return engine.Outcome{Verdict: engine.BackendAway}
		}
	}
	if !j.holds() {
		return engine.EndAs(flow.GivenBack) // the next leader may have read the journal before
	}
	return engine.EndAs(flow.Completed)
}

// forwardEvents sends the events of the task's wait to the runs that listen. Without any, their time is up.
func (t visit) forwardEvents(s *flow.Step, whole *join.Whole) engine.Outcome {
	c := t.lease()
	events := slices.DeleteFunc(slices.Clone(whole.Pieces), func(p join.Piece) bool { return p.Outcome == join.Missing })
	mailboxes := c.term.Listeners(c.Key)
	if len(mailboxes) == 0 {
		return t.expireEvents(events)
	}
	if t.sendMail(s, c.term, mailboxes, events) != nil {
		t.releaseParts(c.charged) // the task may wait for long
		return engine.Outcome{Verdict: engine.BackendAway}
	}
	return engine.EndAs(flow.Completed)
}

// sendMail puts events into mailboxes.
func (t visit) sendMail(s *flow.Step, j *term, mailboxes []join.Key, events []join.Piece) error {
	var all errgroup.Group
	all.SetLimit(movesAtOnce)
	for _, mailbox := range mailboxes {
		for _, p := range events {
			all.Go(func() (err error) {
				defer panics.AsError(&err)
				mail := join.PartFor(mailbox, join.LetterRole, p.Key, p.Event.Source, p.Event.ID, p.Since, time.Now().Add(mailWait))
				return t.postToJournal(s, j, &mail, p.Event)
			})
		}
	}
	return all.Wait()
}

// postToJournal stores an event for a run, unless it never can. Several goroutines may call it.
func (t visit) postToJournal(s *flow.Step, j *term, p *join.Part, e *event.Event) error {
	rec, err := t.room.Codec.Encode(t.Context(), s.Channel, e, p.Header())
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

// sortingWait limits how long a run that is to wake waits for mail that was sent earlier.
const sortingWait = 5 * time.Second

// awaitEarlierMail has the task's wait include all mail that the inbox had before. Its tasks run side by side, so
// a later answer could overtake an earlier event.
func (t visit) awaitEarlierMail() {
	c, began := t.lease(), time.Now()
	c.term.unsorted.Delete(t.Input().Record) // it must not wait for itself
	for backoff := (sleep.Backoff{First: time.Millisecond, Max: joinTick}); time.Since(began) < sortingWait; {
		sorted := true
		c.term.unsorted.Range(func(_, received any) bool {
			sorted = received.(time.Time).After(began)
			return sorted
		})
		if sorted && c.term.Widen(c.Claim) || !backoff.Wait(c.term.ctx) {
			return
		}
	}
}

// expireEvents drops the events for which no run has begun to listen in time. Later events wait on.
func (t visit) expireEvents(events []join.Piece) engine.Outcome {
	c := t.lease()
	var gone, staying []join.Part
	for _, p := range events {
		if p.Deadline.After(time.Now()) {
			staying = append(staying, p.Part)
		} else {
			gone = append(gone, p.Part)
		}
	}
	switch {
	case c.Reason != join.TimedOut || len(gone) == 0 || len(staying) == 0:
	case c.term.Withdraw(t.Context(), gone, staying) != nil:
		return engine.Outcome{Verdict: engine.BackendAway}
	default:
		t.lease().Release()
	}
	return engine.EndAs(flow.Completed)
}

func (t visit) warnOfUnheard(s *flow.Step, e *event.Event, why string) {
	if t.room.MayWarn(s.UID) {
		t.room.Logger.Warn("events for the listens of a workflow are dropped", "subscription", s.FullName(), "event", e.ID, "source", e.Source, "reason", why)
	}
}
