package channel

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// This file brings the events of a Broker to the runs that listen. They come through the inbox, as the answers of links
// do, so that the leader knows which was first:
//
//	Broker --> the inbox --hear, for each filter that wants it--+--> the mailboxes of the runs that listen
//	                                                            '--> it waits for a listener --forwardEvents--> mailboxes

// heardHeaders returns the headers of a Broker's record for the listens of a workflow.
func heardHeaders(e *event.Event) []backend.Header {
	now := time.Now()
	p := join.PartFor(join.KeyOf(e.Source, e.ID), join.HeardRole, join.Key{}, e.Source, e.ID, now, now)
	return []backend.Header{p.Header()}
}

func isHeard(c *Channel, r *backend.Record) bool {
	if !c.IsWorkflow() {
		return false
	}
	p, _ := join.PartOf(r)
	return p.Role == join.HeardRole
}

// appendFor stores a record in the log of c, or in its inbox if it is for the listens of a workflow.
func (d *Dispatcher) appendFor(ctx context.Context, c *Channel, r *backend.Record) error {
	if !isHeard(c, r) {
		return d.append(ctx, c.LogName(), r)
	}
	s := d.tables.Current().Step(c.Subscriptions[0].UID)
	if s == nil {
		return nil // the workflow has just been removed
	}
	return d.sides.Publish(ctx, s, sidelog.JoinInbox, r)
}

// hear puts an event of the inbox into the journal.
func (t *task) hear(s *flow.Step, heard *pendingPart) outcome {
	j := t.r.d.joins.led(s.UID)
	if j == nil {
		return endAs(GivenBack)
	}
	parts, err := t.partsOfEvent(s, heard)
	switch {
	case t.r.work.Err() != nil:
		return endAs(GivenBack)
	case errors.Is(err, event.ErrPayloadUnavailable):
		return outcome{verdict: backendAway} // it stays in the inbox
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
			err = t.sendLetters(s, j, mailboxes, pieces)
		} else {
			err = t.postToJournal(s, j, &p, e)
		}
		if err != nil {
			return outcome{verdict: backendAway}
		}
	}
	if !j.holds() {
		return endAs(GivenBack) // the next leader may have read the journal before
	}
	return endAs(Completed)
}

func (t *task) partsOfEvent(s *flow.Step, heard *pendingPart) (parts []join.Part, _ error) {
	if s.Workflow == nil {
		return nil, nil // another object has taken its name
	}
	c, err := t.computerFor(toHear, s, heard.event)
	if err != nil {
		return nil, err
	}
	reserved := reservation{of: t.memoryAt(s)}
	defer reserved.release()
	e := heard.event
	data, err := readData(t.r.work, e, workflow.MaxData, &reserved)
	if errors.Is(err, egress.ErrAnswerTooLarge) {
		return nil, workflow.TooLarge("the event")
	}
	if err == nil {
		defer t.releaseRun()
		_, err = t.memory.expect(t.r.work, data)
	}
	if err != nil {
		return nil, err
	}
	message := messageOf(e, data)
	for _, l := range s.Workflow.Listens {
		var f *workflow.Filter
		var name string
		c.compute(func() {
			if f, err = t.r.d.workflows.filter(l.Filter); err == nil {
				name = f.Name(message, time.Now, t.r.d.workflows.gate)
			}
		})
		if err != nil {
			return nil, err
		}
		if key, wanted := join.ParseKey(name); wanted {
			until := time.Now()
			if f.Correlates() {
				until = until.Add(workflow.EarlyEvent)
			}
			parts = append(parts, join.PartFor(key, join.EventRole, key, e.Source, e.ID, heard.Since, until))
		}
	}
	return parts, nil
}

// forwardEvents sends the events of the task's wait to the runs that listen. Without any, their time is up.
func (t *task) forwardEvents(s *flow.Step, whole *join.Whole) outcome {
	c := t.in.wait
	events := slices.DeleteFunc(slices.Clone(whole.Pieces), func(p join.Piece) bool { return p.Outcome == join.Missing })
	mailboxes := c.term.Listeners(c.Key)
	if len(mailboxes) == 0 {
		return t.expireEvents(events)
	}
	if t.sendLetters(s, c.term, mailboxes, events) != nil {
		t.in.releaseParts(c.memory.charged) // the task may wait for long
		return outcome{verdict: backendAway}
	}
	return endAs(Completed)
}

// sendLetters puts events into mailboxes.
func (t *task) sendLetters(s *flow.Step, j *joinTerm, mailboxes []join.Key, events []join.Piece) error {
	var all errgroup.Group
	all.SetLimit(movesAtOnce)
	for _, mailbox := range mailboxes {
		for _, p := range events {
			all.Go(func() (err error) {
				defer panics.AsError(&err)
				letter := join.PartFor(mailbox, join.LetterRole, p.Key, p.Event.Source, p.Event.ID, p.Since, time.Now().Add(letterWait))
				return t.postToJournal(s, j, &letter, p.Event)
			})
		}
	}
	return all.Wait()
}

// postToJournal stores an event for a run, unless it never can. Several goroutines may call it.
func (t *task) postToJournal(s *flow.Step, j *joinTerm, p *join.Part, e *event.Event) error {
	rec, err := t.r.d.codec.Encode(t.r.work, s.Channel, e, p.Header())
	taken := false
	if rec.Key = ""; err == nil {
		taken, err = j.Post(t.r.work, p, &rec)
	}
	switch {
	case refusedForGood(err):
		t.warnOfUnheard(s, e, err.Error())
	case err != nil:
		return err
	case !taken && p.Deadline.After(time.Now()):
		t.warnOfUnheard(s, e, `too many events wait for a run: see "sidestep joins list"`)
	}
	return nil
}

// sortingWait limits how long a run that is to wake waits for letters that were sent earlier.
const sortingWait = 5 * time.Second

// awaitEarlierLetters has the task's wait include all letters that the inbox had before. Their tasks run side by side, so
// a later answer could overtake an earlier event.
func (t *task) awaitEarlierLetters() {
	t.in.leaveInbox()
	c, began := t.in.wait, time.Now()
	for backoff := (sleep.Backoff{First: time.Millisecond, Max: joinTick}); time.Since(began) < sortingWait; {
		sorted := true
		c.term.unsorted.Range(func(_, received any) bool {
			sorted = received.(time.Time).After(began)
			return sorted
		})
		if sorted && c.term.Widen(c.Claim) || !backoff.Wait(t.r.session) {
			return
		}
	}
}

func (in *input) leaveInbox() {
	if in.inbox != nil {
		in.inbox.unsorted.Delete(in.rec)
		in.inbox = nil
	}
}

// expireEvents drops the events for which no run has begun to listen in time. Later events wait on.
func (t *task) expireEvents(events []join.Piece) outcome {
	c := t.in.wait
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
	case c.term.Withdraw(t.r.work, gone, staying) != nil:
		return outcome{verdict: backendAway}
	default:
		t.in.releaseWait()
	}
	return endAs(Completed)
}

func (t *task) warnOfUnheard(s *flow.Step, e *event.Event, why string) {
	if t.r.d.joins.mayWarn(s.UID) {
		t.r.d.Logger.Warn("events for the listens of a workflow are dropped", "subscription", s.FullName(), "event", e.ID, "source", e.Source, "reason", why)
	}
}
