package channel

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// This file brings late answers to a workflow's run. A call with a link may promise an answer, as a step does; and a flow
// does so by taking longer than shortWait. Either way a wait note (linknotes.go) leads to the run's mailbox:
//
//	POST to the link --> the inbox --> the verdict --+--> a letter
//	a flow ends, and finds the note of its caller ---'

// LinkHeader has the link for the late answer to a workflow's HTTP call.
const LinkHeader = "sidestep-answer-link"

// letterOnItsWay is how long a run waits past its deadline for an answer that has come in time.
const letterOnItsWay = time.Minute

// promise is the result of a call whose answer is to come later.
type promise struct {
	until   time.Time
	choices []string
}

// linkKey returns the key under which the run waits for the late answer to an effect.
func (w *stint) linkKey(e *workflow.Effect) join.Key {
	return linkKeyOf(callerOf(w.step.Workflow.Targets[e.Target].Channel, flow.RunOf(w.at.event), w.key(e.Key)))
}

// callerOf returns the caller that a workflow's call with an Idempotency-Key is to the flow that has a log. It is the
// same when the call is made again, after a stop, a crash or a redrive: so the flow runs once.
func callerOf(log string, run flow.Run, key string) flow.Caller {
	namespace, _, _ := strings.Cut(log, "/")
	caller := callers.Of(namespace, run.Entry+" "+key) // no request can show a token with a space
	caller.Named, caller.Workflow = true, true
	return caller
}

func linkKeyOf(c flow.Caller) join.Key { return join.KeyOf(c.Namespace, c.ID) }

// waitNote returns the note that leads the call's late answer to its run.
func (c *workflowCall) waitNote() *waitNote {
	n := &waitNote{Mailbox: c.mailbox.String(), Task: c.effect.Task, Within: c.effect.AnswersWithin}
	n.placeAt(c.step)
	return n
}

// makeWithLink makes an attempt that may end with a promise.
func (c *workflowCall) makeWithLink(ctx context.Context) {
	if c.d.Claims == nil {
		c.refuse(workflow.ConfigurationError("late answers need a payload store"))
		return
	}
	l := &offeredLink{key: c.linkKey, wait: *c.waitNote()}
	if err := c.d.noteOffer(ctx, c.d.tables.Current(), c.step, l, c.effect.AnswersWithin); err != nil {
		c.putOff(err) // without its note a link leads nowhere
		return
	}
	token := c.d.Claims.Room().Token(strings.ToUpper(l.key.String()) + c.step.UID)
	c.link = c.d.linkOfToken(token)
	c.attempt(ctx)
	if c.result.Body = maskToken(c.result.Body, []byte(token)); c.result.Err != nil {
		c.outcome.Data = maskToken(c.outcome.Data[:min(len(c.outcome.Data), egress.MaxErrorBody)], []byte(token))
	}
	if !isPromise(&c.result) {
		return
	}
	if c.effect.Request != nil {
		for _, name := range termFields {
			c.result.Fields = append(c.result.Fields, c.outcome.Header[name])
		}
	}
	within, err := c.d.termsOf(c.step, c.effect.AnswersWithin, &c.result, &l.wait)
	if err != nil {
		c.outcome = workflow.Outcome{Err: workflow.AnswerError(http.StatusBadGateway, "Invalid terms", err.Error())}
		return
	}
	if !l.settled || l.wait.Until.IsZero() {
		l.wait.Until = time.Now().Add(within)
	}
	if !l.settled {
		_ = c.d.linkNotes().putWait(ctx, l.key, &l.wait, within) // else the run alone holds answers to the terms
	}
	c.promise = &promise{l.wait.Until, l.wait.Choices}
}

// putOff ends a call that was not made, and is to be tried again.
func (c *workflowCall) putOff(why error) {
	c.result = egress.Result{Err: fmt.Errorf("%w: %w", egress.ErrNoPlace, why), Busy: true}
}

// awaitLater ends the waiting in memory for a flow. The flow stores its answer before it reads the note, and this writes the
// note before it looks for the answer: so either the flow finds the note, or the call finds the answer.
func (c *workflowCall) awaitLater(ctx context.Context, waiting *callers.Call) (_ callers.Answer, found bool) {
	if answer, found := waiting.Leave(); found {
		return answer, true
	}
	if err := c.d.linkNotes().putWait(ctx, c.linkKey, c.waitNote(), workflow.MaxLife); err != nil {
		c.putOff(err)
		return callers.Answer{}, false
	}
	c.noted = true
	answer, err := waiting.Look(ctx)
	switch {
	case err == nil:
	case callers.IsNoAnswer(err):
		c.result.Status, c.promise = http.StatusAccepted, new(promise)
	default:
		c.putOff(err)
	}
	return answer, err == nil
}

// errorOfFlow returns the error of a task whose flow has failed.
func errorOfFlow(f *callers.Failure) *workflow.Error {
	fault := new(workflow.Error)
	if json.Unmarshal([]byte(f.Error), fault) != nil {
		return workflow.AnswerError(http.StatusBadGateway, "Answered 502", "step "+f.Step+": "+f.Reason)
	}
	fault.Instance = "" // it points into another file
	return fault
}

// wakeCaller sends the answer of a flow to the workflow's run that has called it, if that has stopped waiting in memory. It
// returns how the task ends after that.
func (an *answerer) wakeCaller(ending Ending) Ending {
	for pauses := 1; an.tryToWake() != nil; pauses++ {
		if !sleep.For(an.r.session, stuckPause(pauses, sideLogAgain)) {
			return GivenBack
		}
	}
	return ending
}

func (an *answerer) tryToWake() error {
	d, key := an.r.d, linkKeyOf(an.wakes.Caller)
	n, err := d.linkNotes().wait(an.r.work, key)
	if err != nil || n == nil || n.isOver() {
		return err
	}
	host := n.host(d.tables.Current())
	if host == nil {
		return sendToRemoved(an.r.work, d.Backend, n, key, an.wakes.Answer)
	}
	p := answerLetter(n, key, an.wakes.Answer)
	_, err = an.out.storePart(host, p)
	if refusedForGood(err) {
		p.event, p.Outcome, p.Reason = letterWithout(key), join.Lost, err.Error()
		_, err = an.out.storePart(host, p)
	}
	return err
}

// answerLetter returns the answer of a flow as a part for the mailbox that a note names.
func answerLetter(n *waitNote, key join.Key, a callers.Answer) *pendingPart {
	mailbox, _ := join.ParseKey(n.Mailbox)
	now := time.Now()
	p := &pendingPart{event: letterWithout(key), stored: true}
	// A redrive of the flow answers a second time.
	p.Part = join.PartFor(mailbox, join.AnswerRole, key, "", fmt.Sprint(a.Failure == nil, now.UnixNano()), now, now.Add(letterWait))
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

// letterWithout returns the event of a letter that has no answer in it.
func letterWithout(key join.Key) *event.Event {
	return &event.Event{SpecVersion: "1.0", ID: key.String(), Source: LateAnswerPath, Type: PlainAnswerType}
}

// wakeDropped is wakeCaller for a flow whose events are dropped after its removal.
func (n DropNotice) wakeDropped(ctx context.Context, caller flow.Caller, failure callers.Answer) error {
	key := linkKeyOf(caller)
	note, err := linkNotes{n.Claims.Room()}.wait(ctx, key)
	if err != nil || note == nil || note.isOver() {
		return err
	}
	return sendToRemoved(ctx, n.Backend, note, key, failure)
}

// sendToRemoved stores an answer in the inbox of a workflow without its step. A removed workflow finds it if it comes back.
func sendToRemoved(ctx context.Context, b backend.Backend, n *waitNote, key join.Key, a callers.Answer) error {
	p := answerLetter(n, key, a)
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
		p.event, p.Outcome, p.Reason = letterWithout(key), join.Lost, "the answer came while the workflow was removed, and was too large to be kept"
		err = publish()
	}
	if gone(err) {
		return nil // its runs were dropped
	}
	return err
}

// storeAnswerForRun is storeAnswer for the link of a workflow's call. The verdict alone says which answer is the first.
func (out *writer) storeAnswerForRun(host *flow.Step, p *pendingPart) (*heldWait, error) {
	notes, first := out.r.d.linkNotes(), linkVerdict{LinkAnswered, p.Subject}
	v, err := notes.verdict(out.r.work, host, p.Key)
	if err == nil && v.state == LinkOpen {
		v, err = first, notes.putVerdict(out.r.work, host, p.Key, first)
	}
	if err != nil || v != first {
		return nil, err
	}
	mailbox, _ := join.ParseKey(string(p.Keys))
	letter := *p
	letter.Part = join.PartFor(mailbox, join.AnswerRole, p.Key, "", p.Subject, p.Since, p.Deadline)
	letter.Outcome, letter.Reason = p.Outcome, p.Reason
	return out.storePart(host, &letter)
}

// latestDeadline returns until when a run waits at a link whose first deadline has passed: it may have been given more time.
func (d *Dispatcher) latestDeadline(ctx context.Context, s *flow.Step, name string) (time.Time, error) {
	key, _ := join.ParseKey(name)
	n, err := d.linkNotes().wait(ctx, key)
	if err != nil || n == nil {
		return time.Time{}, err
	}
	v, err := d.linkNotes().verdict(ctx, s, key)
	if v.state == LinkAnswered {
		return n.Until.Add(letterOnItsWay), err
	}
	return n.Until, err
}

// closeLinks closes the links of a workflow's run. A verdict that cannot be stored now is stored in the background.
func (d *Dispatcher) closeLinks(ctx context.Context, s *flow.Step, links join.Keys, why LinkState) {
	for key := range links.All() {
		notes := d.linkNotes()
		n, err := notes.wait(ctx, key)
		v, _ := notes.verdict(ctx, s, key)
		if v.state == LinkOpen || why == LinkCancelled {
			v = linkVerdict{state: why}
		}
		if err == nil && n != nil && n.Until.IsZero() && v.state == LinkOver { // its call has not promised, and may be made again
			_ = notes.deleteWait(ctx, key)
			continue
		}
		_ = notes.end(ctx, s, key, flow.LateAnswer{}, v)
	}
}
