package workflows

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// This file brings late answers to a workflow's run. A call with a link may promise an answer, as a step does; and a flow
// does so by taking longer than ShortWait. Either way a wait note (waits.LinkWait) leads to the run's mailbox, to which
// package waits brings the answer.

// LinkHeader has the link for the late answer to a workflow's HTTP call.
const LinkHeader = "sidestep-answer-link"

// promise is the result of a call whose answer is to come later.
type promise struct {
	until   time.Time
	choices []string
}

// linkKey returns the key under which the run waits for the late answer to an effect.
func (w *activation) linkKey(e *workflow.Effect) join.Key {
	return waits.LinkKey(callerOf(w.step.Workflow.Targets[e.Target].Channel, flow.RunOf(w.At().Event), w.key(e.Key)))
}

// callerOf returns the caller that a workflow's call with an Idempotency-Key is to the flow that has a log. It is the
// same when the call is made again, after a stop, a crash or a redrive: so the flow runs once.
func callerOf(log string, run flow.Run, key string) flow.Caller {
	namespace, _, _ := strings.Cut(log, "/")
	caller := callers.Of(namespace, run.Entry+" "+key) // no request can show a token with a space
	caller.Named, caller.Workflow = true, true
	return caller
}

// waitNote returns the note that leads the call's late answer to its run.
func (c *call) waitNote() *waits.LinkWait {
	n := &waits.LinkWait{Mailbox: c.mailbox.String(), Task: c.effect.Task, Within: c.effect.AnswersWithin}
	n.HostAt(c.step)
	return n
}

// makeWithLink makes an attempt that may end with a promise.
func (c *call) makeWithLink(ctx context.Context) {
	if c.rt.Claims == nil {
		c.refuse(workflow.ConfigurationError("late answers need a payload store"))
		return
	}
	l := &waits.LinkOffer{Key: c.linkKey, Wait: *c.waitNote()}
	if err := c.rt.Links.Offer(ctx, c.rt.Tables.Current(), c.step, l, c.effect.AnswersWithin); err != nil {
		c.putOff(err) // without its note a link leads nowhere
		return
	}
	c.link = c.rt.Links.URL(c.step, strings.ToUpper(l.Key.String()))
	c.dispatch(ctx)
	c.outcome.ContentType = c.withoutLink(c.outcome.ContentType)
	for _, fields := range []map[string]string{c.outcome.Header, c.outcome.Attributes} {
		for name, value := range fields {
			fields[name] = c.withoutLink(value)
		}
	}
	if c.result.Body = c.link.Mask(c.result.Body); c.result.Err != nil {
		c.outcome.Data = c.link.Mask(c.outcome.Data[:min(len(c.outcome.Data), egress.MaxErrorBody)])
	}
	within, promised := c.readPromise(&l.Wait)
	if !promised {
		return
	}
	if !l.Settled || l.Wait.Until.IsZero() {
		l.Wait.Until = time.Now().Add(within)
	}
	if !l.Settled {
		l.Wait.Entry, l.Wait.Promised = c.entry, time.Now()
		_ = c.rt.Links.PutWait(ctx, l.Key, &l.Wait, within) // without the note the run still checks the answer, only later
	}
	c.promise = &promise{l.Wait.Until, l.Wait.Choices}
}

// withoutLink masks the call's link, if it has one, in a header of its answer.
func (c *call) withoutLink(value string) string { return string(c.link.Mask([]byte(value))) }

// readPromise reports whether the call has promised an answer, and within what time. terms gets its other terms.
func (c *call) readPromise(terms *waits.LinkWait) (within time.Duration, promised bool) {
	if !waits.IsPromise(&c.result) {
		return 0, false
	}
	if c.effect.Request != nil {
		for _, name := range waits.LinkTermHeaders {
			c.result.Fields = append(c.result.Fields, c.outcome.Header[name])
		}
	}
	within, err := c.rt.Links.ReadTerms(c.step, c.effect.AnswersWithin, &c.result, terms)
	if err != nil {
		c.outcome = workflow.Outcome{Err: workflow.AnswerError(http.StatusBadGateway, "Invalid terms", err.Error())}
		return 0, false
	}
	return within, true
}

// putOff ends a call that was not made, and is to be tried again.
func (c *call) putOff(why error) {
	c.result = egress.Result{Err: putOffError{why}, Busy: true}
}

// putOffError counts as egress.ErrNoPlace, without its text: no server is to blame.
type putOffError struct{ error }

func (e putOffError) Unwrap() []error { return []error{egress.ErrNoPlace, e.error} }

// awaitLater ends the waiting in memory for a flow. The flow stores its answer before it reads the note, and this writes the
// note before it looks for the answer: so either the flow finds the note, or the call finds the answer.
func (c *call) awaitLater(ctx context.Context, waiting *callers.Call) (_ callers.Answer, found bool) {
	if answer, found := waiting.Leave(); found {
		return answer, true
	}
	if !c.noteWait(ctx) {
		return callers.Answer{}, false
	}
	answer, err := waiting.Look(ctx)
	switch {
	case err == nil:
	case callers.IsNoAnswer(err):
		c.result.Status, c.promise = http.StatusAccepted, new(promise)
	default:
		c.putOff(fmt.Errorf("%w: %w", event.ErrPayloadUnavailable, err))
	}
	return answer, err == nil
}

// noteWait stores the note by which a flow finds the run's mailbox, or puts the call off.
func (c *call) noteWait(ctx context.Context) bool {
	if err := c.rt.Links.PutWait(ctx, c.linkKey, c.waitNote(), workflow.MaxLife); err != nil {
		c.putOff(err)
		return false
	}
	c.noted = true
	return true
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
