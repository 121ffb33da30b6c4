package channel

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// A run that waits for an answer or an event is stored in its mailbox, in the journal of the workflow's join: see
// join/runs.go. It stays there for as long as it has such a wait, also to sleep or to try a call again, so that it misses nothing.
//
//	stint --park--> mailbox --a letter, or its time--> wake: the run gets the letters --> the next stint
//
// Letters are sent in workflowevents.go and workflowanswers.go.

// Attributes of a stored run that has been in its mailbox.
const (
	// wakesAttribute counts how often the run has left it. Copies of a run have the same count, and only one copy waits.
	wakesAttribute = "sidestepwakes"
	// linksAttribute has the join.Keys of the answers that the run may still get.
	linksAttribute = "sidesteplinks"
	// triedAttribute has the failed attempts of its calls, and since when others did not count.
	triedAttribute = "sidesteptried"
)

// letterWait is how long a letter waits at least for its run, which is out of its mailbox only while it works.
const letterWait = time.Hour

func (w *stint) mailbox() join.Key { return join.KeyOf(flow.RunOf(w.at.event).Entry, w.key("")) }

func wakesOf(e *event.Event) int {
	n, _ := strconv.Atoi(e.Get(wakesAttribute))
	return n
}

// linksOf returns the keys of the answers that a stored run may still get. Any sender can write the attribute, so e must be
// known to be such a run.
func linksOf(e *event.Event) join.Keys { return join.Keys(e.Get(linksAttribute)) }

// waitInMailbox is interruption for a run that has Waits.
func (w *stint) waitInMailbox(step workflow.Step, ready []*workflow.Effect) outcome {
	if len(ready) > 0 {
		if !w.mustStore(ready) {
			return outcome{}
		}
		return w.park(step, time.Now())
	}
	until := step.Wake
	for _, later := range w.putOff {
		again := time.Now().Add(shortWait)
		if later.retry != nil {
			again, w.tried = later.retry.tried.NotBefore, later.retry.tried
		}
		if again.Before(until) {
			until = again
		}
	}
	return w.park(step, until)
}

// park has the run wait in its mailbox.
func (w *stint) park(step workflow.Step, until time.Time) outcome {
	var listens join.Keys
	for _, wait := range step.Waits {
		if key, _ := join.ParseKey(wait.Name); wait.Event {
			listens = listens.With(key)
		}
	}
	if listens != "" && w.step.Workflow.Broker == "" {
		return w.faulted(workflow.ConfigurationError("listen needs a Broker: name one with sidestep.dev/broker in document.metadata"))
	}
	if w.in.ahead != nil && !w.in.hasRecord() {
		return endAs(GivenBack)
	}
	var attributes []event.Attribute
	if !w.tried.None() {
		text := fmt.Sprint(w.tried.Attempts, " ", max(0, w.tried.UncountedSince.UnixMilli()))
		attributes = append(attributes, event.Attribute{Name: triedAttribute, Value: text})
	}
	o := w.suspend(outcome{verdict: becamePart}, attributes...)
	if o.verdict != becamePart {
		return o
	}
	e := o.place.event
	part := join.RunPart(w.mailbox(), strconv.Itoa(wakesOf(e)), e.ID, listens, time.Now(), until)
	part.Reason = strconv.Itoa(w.chain.repliesLeft)
	o.retry, o.part = nil, &pendingPart{Part: part, event: e, host: w.step.UID, stored: w.ranOnce}
	return o
}

// triedBefore returns the attempts that a run had made when it went to its mailbox.
func triedBefore(e *event.Event) (tried flow.Tried) {
	var since int64
	if _, err := fmt.Sscan(e.Get(triedAttribute), &tried.Attempts, &since); err != nil {
		return flow.Tried{}
	}
	if since > 0 {
		tried.UncountedSince = time.UnixMilli(since)
	}
	if tried.Attempts > 0 { // the failure itself is not kept: all that matters is that it may be tried again
		tried.Last = egress.Result{Status: http.StatusServiceUnavailable, Attempts: tried.Attempts, Err: egress.ErrStatus}
	}
	return tried
}

// endWorkflowWait returns the outcome of a wait at the workflow s whose parts have a Role.
func (t *task) endWorkflowWait(s *flow.Step, whole *join.Whole) outcome {
	c := t.in.wait
	if whole.First.Role == join.EventRole {
		return t.forwardEvents(s, whole)
	}
	var run *join.Piece
	for i := range whole.Pieces { // after a crash an older copy may be there as well
		if p := &whole.Pieces[i]; p.Role == join.RunRole && (run == nil || wakesOf(p.Event) > wakesOf(run.Event)) {
			run = p
		}
	}
	if run == nil {
		return endAs(Completed) // the run has ended without them
	}
	e := run.Event.With(event.Attribute{Name: wakesAttribute, Value: strconv.Itoa(wakesOf(run.Event) + 1)})
	c.id, c.dueSince, t.chain.started = e.ID, dueSince(c.Reason, run, whole), time.Now()
	t.chain.repliesLeft, _ = strconv.Atoi(run.Reason)
	var o outcome
	switch c.Reason {
	case join.Dropped:
		t.r.d.closeLinks(t.r.work, s, linksOf(e), LinkOver)
		o = outcome{verdict: dropped}
	case join.Full:
		o = refusedAt("", 0, &join.IncompleteError{Reason: c.Reason, Whole: whole})
	default:
		woken, err := t.wake(s, e, whole)
		switch {
		case errors.Is(err, event.ErrPayloadUnavailable), errors.Is(err, ErrLinkUnknown), t.r.work.Err() != nil:
			t.in.releaseParts(c.memory.charged) // the task may wait for long
			return outcome{verdict: backendAway}
		case err != nil:
			o = refusedAt("", 0, err)
		default:
			if e = woken; c.from.part == nil || c.from.part.Role != join.RunRole || c.from.part.inInbox {
				c.woken = e // else the run has found a letter before it was stored
			}
			t.hops.tellJoined(s, &join.Whole{First: *run, Pieces: []join.Piece{*run}}, e)
		}
	}
	c.late = o.verdict == failed // the dead letter has the run's payload
	return o.at(s, place{event: e, travel: Stored})
}

// wake returns the stored run e with the letters of its mailbox.
func (t *task) wake(s *flow.Step, e *event.Event, whole *join.Whole) (woken *event.Event, err error) {
	w := &stint{task: t, step: s}
	if w.computer, err = t.computerFor(toWake, s, e); err != nil {
		return nil, err
	}
	reserved := reservation{of: t.memoryAt(s)}
	defer func() { t.memory.keep(woken) }()
	defer reserved.release()
	if err := w.load(e, &reserved); err != nil {
		return nil, err
	}
	for i := range whole.Pieces {
		if p := &whole.Pieces[i]; p.Role == join.AnswerRole || p.Role == join.LetterRole {
			l, err := letterOf(t.r.work, p, &reserved)
			if err != nil {
				return nil, err
			}
			w.run.Post(l)
		}
	}
	w.run.Extend(time.Now(), func(wait workflow.Wait) (until time.Time) {
		if err == nil {
			until, err = t.r.d.latestDeadline(t.r.work, s, wait.Name)
		}
		return until
	})
	w.compute(func() { e = t.r.d.sign.StoreRun(s.Channel, e, w.run.Save()) })
	return e, err
}

// letterOf reads a part in a mailbox. The error says that the payload store is away.
func letterOf(ctx context.Context, p *join.Piece, memory *reservation) (workflow.Letter, error) {
	l := workflow.Letter{For: string(p.Keys), At: p.Since}
	if p.Role == join.LetterRole {
		l.Event = workflow.EventName(p.Event.Source, p.Event.ID)
	}
	data, err := readData(ctx, p.Event, workflow.MaxData, memory)
	switch {
	case errors.Is(err, event.ErrPayloadUnavailable), ctx.Err() != nil:
		return l, cmp.Or(err, ctx.Err())
	case errors.Is(err, egress.ErrAnswerTooLarge):
		l.Failure = workflow.TooLarge("the answer")
	case err != nil:
		l.Failure = workflow.AnswerError(http.StatusBadGateway, "Answer lost", err.Error())
	case p.Outcome == join.Lost:
		l.Failure = workflow.AnswerError(http.StatusInternalServerError, "Reported failure", p.Reason)
	case p.Outcome == join.Failed:
		var failure callers.Failure
		_ = json.Unmarshal(data, &failure) // answerLetter has written it
		l.Failure = errorOfFlow(&failure)
	case p.Outcome == join.Empty:
	case p.Role == join.AnswerRole && p.Event.Type == choiceType:
		l.Choice = new(string(data))
	default:
		l.Message = messageOf(p.Event.Drop(LinkAttribute), data)
	}
	return l, nil
}

// closeEndedLinks closes the links whose answers the run no longer wants: a timeout has ended, or another branch has won.
func (w *stint) closeEndedLinks(step workflow.Step) {
	var open, ended join.Keys
	for key := range w.links.All() {
		if slices.ContainsFunc(step.Waits, func(wait workflow.Wait) bool { return wait.Name == key.String() }) ||
			slices.ContainsFunc(step.Effects, func(e *workflow.Effect) bool { return w.linkKey(e) == key }) {
			open = open.With(key)
		} else {
			ended = ended.With(key)
		}
	}
	w.links = open
	w.r.d.closeLinks(w.r.work, w.step, ended, LinkOver)
}
