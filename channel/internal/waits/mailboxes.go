package waits

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// A run of a workflow that waits for an answer or an event is stored in its mailbox, a key in the journal of the workflow's
// join: see join/runs.go. Its signals are the other parts of that key:
//
//	POST to a link --> the inbox --> the verdict --+--> the mailbox --> Recipient.Wake --> the run goes on
//	a flow ends, and finds the note of its caller -+
//	an event of the Broker (events.go) ------------'

// Recipient is the workflow's side of the mailboxes, for one task.
type Recipient interface {
	// Sort returns a part for each filter of the workflow s that wants an event.
	Sort(s *flow.Step, e *event.Event, heard time.Time) ([]join.Part, error)
	// EarlyEvent returns how long an event with a correlation waits for a run that listens.
	EarlyEvent() time.Duration
	// Wake returns an outcome whose Position has the stored run with its signals, or why there is none: Failed, or BackendAway.
	Wake(s *flow.Step, run *event.Event, signals []join.Piece) engine.Outcome
	// Release gives back the memory of the task's run.
	Release()
}

// WakesAttribute counts how often a stored run has left its mailbox. Copies of a run have the same count, and only one copy waits.
const WakesAttribute = "sidestepwakes"

// ToMailbox returns the detour that stores a run of the workflow s as the part p. If its signals are there already, the run goes on
// from memory, unless mustStore is set.
func ToMailbox(s *flow.Step, p join.Part, run *event.Event, mustStore bool) engine.Detour {
	return &pendingPart{Part: p, event: run, host: s.UID, stored: mustStore}
}

// FromMailbox returns the mailbox that a lease is for, and the run as it would wake there again after a crash, or nil.
func FromMailbox(l engine.Lease) (mailbox join.Key, run *event.Event) {
	if c, is := l.(*lease); is {
		return c.Key, c.woken
	}
	return mailbox, nil
}

// ReturnSignals puts the signals of a lease, which may be nil, back into their mailbox at the workflow s. After an error it may be called again.
func ReturnSignals(l engine.Lease, s *flow.Step) error {
	for c, is := l.(*lease); is && len(c.signals) > 0; c.signals = c.signals[1:] {
		p := &pendingPart{Part: c.signals[0].Part, event: c.signals[0].Event, stored: true}
		if p.Role == join.RunRole || p.Outcome == join.Missing {
			continue
		}
		p.ID = join.MovedID(1, 2, &p.Part) // the mark of the lease ends the former ID
		if earliest := time.Now().Add(signalTTL); p.Deadline.Before(earliest) {
			p.Deadline = earliest
		}
		if _, err := c.holder.storePart(s, p); err != nil && !engine.RefusedForGood(err) {
			return err
		}
	}
	return nil
}

// signalTTL is how long a signal waits at least for its run, which is out of its mailbox only while it works.
const signalTTL = time.Hour

// WakesOf returns the WakesAttribute of a stored run.
func WakesOf(e *event.Event) int {
	n, _ := strconv.Atoi(e.Get(WakesAttribute))
	return n
}

// endWorkflowWait returns the outcome of a wait at the workflow s whose parts have a Role.
func (t joinTask) endWorkflowWait(s *flow.Step, whole *join.Whole) engine.Outcome {
	c := t.lease()
	if whole.First.Role == join.EventRole {
		return t.forwardEvents(s, whole)
	}
	var run *join.Piece
	for i := range whole.Pieces { // after a crash an older copy may be there as well
		if p := &whole.Pieces[i]; p.Role == join.RunRole && (run == nil || WakesOf(p.Event) > WakesOf(run.Event)) {
			run = p
		}
	}
	if run == nil {
		if t.keepOverdue(s, whole.Pieces) != nil {
			return engine.Outcome{Verdict: engine.BackendAway}
		}
		return engine.EndAs(flow.Completed) // the run has ended without these signals
	}
	e := run.Event.With(event.Attribute{Name: WakesAttribute, Value: strconv.Itoa(WakesOf(run.Event) + 1)})
	c.id, c.dueSince, t.Chain().Started = e.ID, dueSince(c.Reason, run, whole), time.Now()
	t.Chain().RepliesLeft, _ = strconv.Atoi(run.Reason)
	var o engine.Outcome
	switch c.Reason {
	case join.Dropped:
		t.co.Links.Close(t.Context(), s, LinksOfRun(e), LinkOver)
		o = engine.Outcome{Verdict: engine.Dropped}
	case join.Full:
		o = engine.RefusedAt("", 0, &join.IncompleteError{Reason: c.Reason, Whole: whole})
	default:
		switch o = t.recipient.Wake(s, e, whole.Pieces); o.Verdict {
		case engine.BackendAway:
			t.releaseParts(c.charged) // the task may wait for long
			return o
		case engine.Undecided:
			c.signals = whole.Pieces
			if e = o.Position.Event; c.last == nil || c.last.Role != join.RunRole || c.last.inInbox {
				c.woken = e // else the run has found signals before it was stored
			}
			t.tellJoined(s, &join.Whole{First: *run, Pieces: []join.Piece{*run}}, e)
		}
	}
	c.late = o.Verdict == engine.Failed // the dead letter has the run's payload
	return o.At(s, engine.Position{Event: e, Travel: flow.Stored})
}

// dueSince returns when the wait of a run was over.
func dueSince(why join.Reason, run *join.Piece, whole *join.Whole) (due time.Time) {
	if why == join.TimedOut {
		return run.Deadline
	}
	for i := range whole.Pieces {
		if since := whole.Pieces[i].Since; since.After(due) {
			due = since
		}
	}
	return due
}

// WakeCaller sends the answer of a flow to the workflow's run that has called it, if that has stopped waiting in memory.
func (co *Coordinator) WakeCaller(ctx context.Context, writer TaskWriter, owed *callers.Owed) error {
	key := LinkKey(owed.Caller)
	n, err := co.Links.Wait(ctx, key)
	if err != nil || n == nil || n.isOver() {
		return err
	}
	host := n.host(co.Tables.Current())
	if host == nil {
		return sendToRemoved(ctx, co.Backend, n, key, owed.Answer)
	}
	p := answerSignal(n, key, owed.Answer)
	err = co.sendToInbox(ctx, writer, host, p)
	if engine.RefusedForGood(err) {
		p.event, p.Outcome, p.Reason = noAnswer(key), join.Lost, err.Error()
		err = co.sendToInbox(ctx, writer, host, p)
	}
	return err
}

// answerSignal returns the answer of a flow as a part for the mailbox that a note names.
func answerSignal(n *LinkWait, key join.Key, a callers.Answer) *pendingPart {
	mailbox, _ := join.ParseKey(n.Mailbox)
	now := time.Now()
	p := &pendingPart{event: noAnswer(key)}
	// A redrive of the flow answers a second time.
	p.Part = join.PartFor(mailbox, join.AnswerRole, key, "", fmt.Sprint(a.Failure == nil, now.UnixNano()), now, now.Add(signalTTL))
	switch {
	case a.Failure != nil:
		p.Outcome = join.Failed
		p.event.Data, _ = json.Marshal(a.Failure) // of texts and numbers
	case a.Event == nil:
		p.Outcome = join.Empty
	default:
		p.event = flow.ContextOf(a.Event).OnlyRun().On(a.Event)
	}
	return p
}

// noAnswer returns the event of a signal that has no answer in it.
func noAnswer(key join.Key) *event.Event {
	return &event.Event{SpecVersion: "1.0", ID: key.String(), Source: LateAnswerPath, Type: PlainAnswerType}
}

// sendToRemoved stores an answer in the inbox of a workflow without its step. A removed workflow finds it if it comes back.
func sendToRemoved(ctx context.Context, b backend.Backend, n *LinkWait, key join.Key, a callers.Answer) error {
	p := answerSignal(n, key, a)
	publish := func() error {
		rec := event.ToRecord(p.event)
		rec.Header = append(rec.Header, p.Header())
		return b.Publish(ctx, backend.SideLog(n.Log, n.UID, sidelog.JoinInbox), &rec)
	}
	err := backend.ErrTooLarge // a payload needs the workflow's channel
	if p.event.Payload == nil {
		err = publish()
	}
	if errors.Is(err, backend.ErrTooLarge) {
		p.event, p.Outcome, p.Reason = noAnswer(key), join.Lost, "the answer came while the workflow was removed, and was too large to be kept"
		err = publish()
	}
	if engine.Gone(err) {
		return nil // its runs were dropped
	}
	return err
}

// storeAnswerForRun is storeAnswer for the link of a workflow's call. The verdict alone says which answer is the first.
func (t joinTask) storeAnswerForRun(host *flow.Step, p *pendingPart) (*lease, error) {
	notes, first := t.co.Links, linkVerdict{State: LinkAnswered, Answer: p.Subject}
	v, err := notes.verdict(t.Context(), host, p.Key)
	if err == nil && v.State == LinkOpen {
		v, err = first, notes.putVerdict(t.Context(), host, p.Key, first)
	}
	if err != nil || v != first {
		return nil, err
	}
	mailbox, _ := join.ParseKey(string(p.Keys))
	signal := *p
	signal.Part = join.PartFor(mailbox, join.AnswerRole, p.Key, "", p.Subject, p.Since, p.Deadline)
	signal.Outcome, signal.Reason = p.Outcome, p.Reason
	return t.storePart(host, &signal)
}

// wakeUpName is the name of no wait. So a release that knows no wake-up takes it for an answer that nothing asks for.
var wakeUpName = join.KeyOf("", "wake up")

// WakeUp sends a signal that ends no wait to a mailbox of the workflow s. Its event has the id.
func (co *Coordinator) WakeUp(ctx context.Context, s *flow.Step, mailbox join.Key, id string) error {
	now, e := time.Now(), noAnswer(wakeUpName)
	p := join.PartFor(mailbox, join.AnswerRole, wakeUpName, "", id, now, now.Add(time.Minute))
	e.ID, p.Outcome = id, join.Empty
	rec := event.ToRecord(e)
	rec.Header = append(rec.Header, p.Header())
	return co.Sides.Publish(ctx, s, sidelog.JoinInbox, &rec)
}

// InterruptedWait returns since when the run of a lease had waited, if nothing but WakeUp has woken it.
func InterruptedWait(l engine.Lease) (since time.Time, is bool) {
	c, has := l.(*lease)
	if !has {
		return since, false
	}
	for i := range c.signals {
		switch p := &c.signals[i]; {
		case p.Role == join.RunRole:
			since = p.Since
		case IsWakeUp(p):
			is = true
		default:
			return since, false
		}
	}
	return since, is
}

// IsWakeUp reports whether a signal is from WakeUp.
func IsWakeUp(p *join.Piece) bool { return p.Role == join.AnswerRole && p.Keys.Has(wakeUpName) }
