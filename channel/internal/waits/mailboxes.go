package waits

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// A workflow run that waits for an answer or event is stored in the workflow's journal under a key of its own, called its mailbox (see
// join/runs.go). Answers and events for the run, called signals, are stored under the same key. They have three sources:
//
//	the first answer posted to a callback URL -----+--> the mailbox --> Recipient.Wake --> the run goes on
//	the answer of a flow that the run has called --+
//	an event of the Broker (events.go) ------------'

// Recipient is the interface through which a task passes mailbox contents to the workflow runtime.
type Recipient interface {
	// Sort returns one part for each event filter of workflow s that matches e.
	Sort(s *flow.Step, e *event.Event, heard time.Time) ([]join.Part, error)
	// EarlyEvent returns how long a correlated event is kept if no run is listening for it yet.
	EarlyEvent() time.Duration
	// Wake hands a stored run the answers and events that have arrived for it. It returns the updated run in Outcome.Position. On error,
	// the Outcome's Verdict is Failed or BackendAway.
	Wake(s *flow.Step, run *event.Event, signals []join.Piece) engine.Outcome
	// Release frees the memory of the task's run.
	Release()
}

// WakesAttribute counts how often a stored run has been woken. If a run is stored twice with the same count, the journal treats the second
// copy as a duplicate.
const WakesAttribute = "sidestepwakes"

// ToMailbox tells the engine to store a workflow run until an answer or event arrives for it. p describes the wait. If one has already
// arrived, the run normally continues at once without being stored. Set mustStore to store it even then.
func ToMailbox(s *flow.Step, p join.Part, run *event.Event, mustStore bool) engine.Detour {
	return &pendingPart{Part: p, event: run, host: s.UID, stored: mustStore}
}

// FromMailbox returns the workflow run that was woken under lease l, and the key under which it waited. The run is nil if it resumed
// without having been stored, because a crash would then lose its state.
func FromMailbox(l engine.Lease) (mailbox join.Key, run *event.Event) {
	if c, is := l.(*lease); is {
		return c.Key, c.woken
	}
	return mailbox, nil
}

// ReturnSignals puts the answers and events that woke a run back into the run's mailbox. It does nothing if l is nil, and is safe
// to retry after an error.
func ReturnSignals(l engine.Lease, s *flow.Step) error {
	for c, is := l.(*lease); is && len(c.signals) > 0; c.signals = c.signals[1:] {
		p := &pendingPart{Part: c.signals[0].Part, event: c.signals[0].Event, stored: true}
		if p.Role == join.RunRole || p.Outcome == join.Missing {
			continue
		}
		p.ID = join.MovedID(1, 2, &p.Part) // use a new ID, because settling the lease marks the old ID as consumed
		if earliest := time.Now().Add(signalTTL); p.Deadline.Before(earliest) {
			p.Deadline = earliest
		}
		if _, err := c.holder.storePart(s, p); err != nil && !engine.RefusedForGood(err) {
			return err
		}
	}
	return nil
}

// signalTTL is the minimum time that an answer or event is kept in a mailbox while its run is busy executing.
const signalTTL = time.Hour

func WakesOf(e *event.Event) int {
	n, _ := strconv.Atoi(e.Get(WakesAttribute))
	return n
}

// endWorkflowWait handles a key that has become due in the journal of workflow s. If a run waits under the key, it is woken. If the key
// holds Broker events instead, they are sent to the runs that listen for them.
func (t joinTask) endWorkflowWait(s *flow.Step, whole *join.Whole) engine.Outcome {
	c := t.lease()
	if whole.First.Role == join.EventRole {
		return t.forwardEvents(s, whole)
	}
	var run *join.Piece
	for i := range whole.Pieces { // pick the newest copy of the run; a crash may have left an older one
		if p := &whole.Pieces[i]; p.Role == join.RunRole && (run == nil || WakesOf(p.Event) > WakesOf(run.Event)) {
			run = p
		}
	}
	if run == nil {
		return t.expireSignals(s, whole)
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
			t.releaseParts(c.charged) // free the memory, since the retry may be a long way off
			return o
		case engine.Undecided:
			c.signals = whole.Pieces
			if e = o.Position.Event; c.last == nil || c.last.Role != join.RunRole || c.last.inInbox {
				c.woken = e // a crash would restore this same state, because the run and its signals are all stored
			}
			t.reportJoined(s, &join.Whole{First: *run, Pieces: []join.Piece{*run}}, e)
		}
	}
	c.late = o.Verdict == engine.Failed // makes releasePayloads keep the run's payload for the dead letter
	return o.At(s, engine.Position{Event: e, Travel: flow.Stored})
}

// dueSince returns when a waiting run became ready to resume: at its deadline if it timed out, or else when the last part arrived.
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

// WakeCaller sends a flow's answer to the mailbox of the workflow run that called it. It does nothing if that run waits in memory.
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

// answerSignal wraps the answer of a called flow, for delivery to the workflow run that waits under the key n.Mailbox.
func answerSignal(n *LinkWait, key join.Key, a callers.Answer) *pendingPart {
	mailbox, _ := join.ParseKey(n.Mailbox)
	now := time.Now()
	p := &pendingPart{event: noAnswer(key)}
	// A failed flow answers again if it is redriven. Put the time into the ID, so that the new answer is not taken for a duplicate.
	p.Part = join.PartFor(mailbox, join.AnswerRole, key, "", fmt.Sprint(a.Failure == nil, now.UnixNano()), now, now.Add(signalTTL))
	switch {
	case a.Failure != nil:
		p.Outcome = join.Failed
		p.event.Data, _ = json.Marshal(a.Failure) // cannot fail: only strings and numbers
	case a.Event == nil:
		p.Outcome = join.Empty
	default:
		p.event = flow.ContextOf(a.Event).OnlyRun().On(a.Event)
	}
	return p
}

// FlowAnswer returns a called flow's answer as it would arrive in a mailbox.
func FlowAnswer(c flow.Caller, a callers.Answer) join.Piece {
	p := answerSignal(new(LinkWait), LinkKey(c), a)
	return join.Piece{Part: p.Part, Event: p.event}
}

// IsFlowAnswer recognizes the parts that answerSignal makes.
func IsFlowAnswer(p *join.Piece) bool {
	return p.Role == join.AnswerRole && (strings.HasPrefix(p.Subject, "true ") || strings.HasPrefix(p.Subject, "false "))
}

// noAnswer returns an empty event, for waking a run when there is no real answer to deliver.
func noAnswer(key join.Key) *event.Event {
	return &event.Event{SpecVersion: "1.0", ID: key.String(), Source: LateAnswerPath, Type: PlainAnswerType}
}

// sendToRemoved stores an answer in the inbox of a workflow that is not in the table. If restored, the workflow gets the answer.
func sendToRemoved(ctx context.Context, b backend.Backend, n *LinkWait, key join.Key, a callers.Answer) error {
	p := answerSignal(n, key, a)
	publish := func() error {
		rec := event.ToRecord(p.event)
		rec.Header = append(rec.Header, p.Header())
		return b.Publish(ctx, backend.SideLog(n.Log, n.UID, sidelog.JoinInbox), &rec)
	}
	err := backend.ErrTooLarge // treat an answer with a payload as too large: encoding it needs the removed workflow's channel
	if p.event.Payload == nil {
		err = publish()
	}
	if errors.Is(err, backend.ErrTooLarge) {
		p.event, p.Outcome, p.Reason = noAnswer(key), join.Lost, "the answer came while the workflow was removed, and was too large to be kept"
		err = publish()
	}
	if engine.Gone(err) {
		return nil // the inbox was deleted, along with the workflow's runs
	}
	return err
}

// storeAnswerForRun passes a callback answer to the workflow run that waits for it. Only the first answer to a callback URL counts.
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

// wakeUpName marks the dummy answers that WakeUp sends. Each answer carries the key of the call or event that it is for. No run waits for
// this key, so even older releases ignore the dummy.
var wakeUpName = join.KeyOf("", "wake up")

// WakeUp wakes the run of workflow s that waits under the key "mailbox", for example to migrate it. It sends the run a dummy event with the
// given id, which answers nothing that the run is waiting for.
func (co *Coordinator) WakeUp(ctx context.Context, s *flow.Step, mailbox join.Key, id string) error {
	return co.sendEmpty(ctx, s, mailbox, wakeUpName, id, time.Minute)
}

// sendEmpty sends an empty answer to the run that waits under the key "mailbox". The name says which call or awaited event it is for.
func (co *Coordinator) sendEmpty(ctx context.Context, s *flow.Step, mailbox, name join.Key, id string, ttl time.Duration) error {
	now, e := time.Now(), noAnswer(name)
	p := join.PartFor(mailbox, join.AnswerRole, name, "", id, now, now.Add(ttl))
	e.ID, p.Outcome = id, join.Empty
	rec := event.ToRecord(e)
	rec.Header = append(rec.Header, p.Header())
	return co.Sides.Publish(ctx, s, sidelog.JoinInbox, &rec)
}

// InterruptedWait reports whether a run was woken by WakeUp alone, with no real answer or event. If so, it returns when the wait began.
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

func IsWakeUp(p *join.Piece) bool { return p.Role == join.AnswerRole && p.Keys.Has(wakeUpName) }
