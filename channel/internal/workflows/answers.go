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

// This file handles workflow calls whose answer comes later. Either a server returns 202 and later posts to a callback URL (a link), or a
// called flow takes longer than engine.ShortWait. In both cases we store a waits.LinkWait, which says where the run is waiting. Package
// waits uses it to deliver the answer.

// LinkHeader is the request header that carries the late-answer link in a workflow's HTTP call.
const LinkHeader = "sidestep-answer-link"

// promise is the result of a call whose answer is to come later.
type promise struct {
	until   time.Time
	choices []string
}

func (w *activation) mayAnswerLate(e *workflow.Effect) bool {
	return e.MayAnswerLate(w.step.Workflow.Targets[e.Target].Channel != "")
}

// roomForAnswers returns how many more calls that may be answered late the run can start. Further calls wait their turn, or a run with
// nested loops would fail whenever its answers are slow.
func (w *activation) roomForAnswers() int {
	room := workflow.MaxWaits - w.intake.step.Answers()
	for e := range w.calls {
		if w.mayAnswerLate(e) {
			room--
		}
	}
	return room
}

// linkKey returns the key under which the run waits for the late answer to an effect.
func (w *activation) linkKey(e *workflow.Effect) join.Key {
	return waits.LinkKey(callerOf(w.step.Workflow.Targets[e.Target].Channel, flow.RunOf(w.At().Event), w.key(e.Key)))
}

// callerOf returns the identity under which a run calls another flow, given that flow's log and the call's Idempotency-Key. The
// identity is stable across restarts, crashes and redrives, so the called flow runs only once.
func callerOf(log string, run flow.Run, key string) flow.Caller {
	namespace, _, _ := strings.Cut(log, "/")
	// Callers over HTTP are identified by strings without a space, so this string cannot clash with theirs.
	caller := callers.Of(namespace, run.Entry+" "+key)
	caller.Named, caller.Workflow = true, true
	return caller
}

// waitNote returns a LinkWait that says where the run will wait, so that an answer that comes later can find the run.
func (c *call) waitNote() *waits.LinkWait {
	n := &waits.LinkWait{Mailbox: c.mailbox.String(), Task: c.effect.Task, Within: c.effect.AnswersWithin}
	if n.HostAt(c.step); c.flow() != "" {
		n.Caller = callerOf(c.flow(), flow.RunOf(c.event), c.key)
	}
	return n
}

// makeWithLink makes the call with a late-answer link attached, and sets c.promise if the server responds with 202.
func (c *call) makeWithLink(ctx context.Context) {
	if c.rt.Claims == nil {
		c.refuse(workflow.ConfigurationError("late answers need a payload store"))
		return
	}
	l := &waits.LinkOffer{Key: c.linkKey, Wait: *c.waitNote()}
	if err := c.rt.Links.Offer(ctx, c.rt.Tables.Current(), c.step, l, c.effect.AnswersWithin); err != nil {
		c.putOff(err) // retry the call later: the link's state could not be stored, so the link would not work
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
		_ = c.rt.Links.PutWait(ctx, l.Key, &l.Wait, within) // if this fails, the answer is still validated later, by the run
	}
	c.promise = &promise{l.Wait.Until, l.Wait.Choices}
}

// withoutLink masks the call's link, if any, in a response header value.
func (c *call) withoutLink(value string) string { return string(c.link.Mask([]byte(value))) }

// readPromise reports whether the server responded with 202, promising to answer later, and within what time. The response may also list
// the allowed answers, and a text for the link's web page. Both are copied to terms.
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

// putOff marks the call as not sent, so that it is retried later.
func (c *call) putOff(why error) {
	c.result = egress.Result{Err: putOffError{why}, Busy: true}
}

// putOffError wraps the reason why a call was postponed. It matches egress.ErrNoPlace ("server busy, nothing sent"), so that the call is
// retried.
type putOffError struct{ error }

func (e putOffError) Unwrap() []error { return []error{egress.ErrNoPlace, e.error} }

// awaitLater stops waiting in memory for a called flow. It stores a LinkWait, which tells that flow where the stored run will wait.
//
// The flow may be answering at this very moment. We store the LinkWait and then look for an answer, while the flow stores its answer and
// then looks for a LinkWait. So at least one side finds the other.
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

// noteWait stores a LinkWait that tells the called flow where to send its answer. On failure it postpones the call and returns false.
func (c *call) noteWait(ctx context.Context) bool {
	if err := c.rt.Links.PutWait(ctx, c.linkKey, c.waitNote(), workflow.MaxLife); err != nil {
		c.putOff(err)
		return false
	}
	c.noted = true
	return true
}

// cutOffIfCancelled keeps a cancel from showing as a 502. A cancel also ends the run's inner flows, which report that as a failure.
func (w *activation) cutOffIfCancelled(c *call) {
	if c.flow() != "" && c.result.Status == http.StatusBadGateway && w.rt.Runs.IsCancelled(w.step, w.At().Event) {
		c.abandoned = true
		c.refuse(flow.ErrAbandoned)
	}
}

// errorOfFlow converts the failure of a called flow into the calling task's error.
func errorOfFlow(f *callers.Failure) *workflow.Error {
	fault := new(workflow.Error)
	if json.Unmarshal([]byte(f.Error), fault) != nil {
		return workflow.AnswerError(http.StatusBadGateway, "Answered 502", "step "+f.Step+": "+f.Reason)
	}
	fault.Instance = "" // drop the task path, which refers to the called workflow and not to the caller
	return fault
}
