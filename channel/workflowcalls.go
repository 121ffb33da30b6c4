package channel

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/once"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// workflowCall is one attempt at an effect of a workflow. Beside other calls it has a goroutine, which touches nothing of
// the stint but its step, its computer and its memory.
type workflowCall struct {
	*computer
	d       *Dispatcher
	step    *flow.Step
	effect  *workflow.Effect
	key     string
	event   *event.Event // for a target
	replies int          // see chainState.repliesLeft
	memory  reservation

	// These are for a call whose answer may come late: see workflowanswers.go.
	mailbox, linkKey join.Key
	link             string
	noted            bool // there may be a note under linkKey
	promise          *promise

	hops      reporter
	span      Span
	cancel    context.CancelFunc
	abandoned bool

	result  egress.Result
	outcome workflow.Outcome
}

// perform starts effects, and returns when one has ended or the run is to wake.
func (w *stint) perform(ready []*workflow.Effect, wake time.Time) outcome {
	for _, e := range ready {
		emits := e.Request == nil && e.Target == ""
		if (emits || e.Once) && w.in.ahead != nil && !w.in.hasRecord() {
			return endAs(GivenBack)
		}
		if emits {
			w.emit(e)
			return outcome{}
		}
		c, err := w.newCall(e)
		switch {
		case err != nil:
			w.deliver(e, workflow.Outcome{Err: err})
			return outcome{}
		case len(ready) == 1 && len(w.calls) == 0 && wake.IsZero(): // as most calls: there is nothing else to wait for
			defer c.hops.ends()
			c.make(w.r.work)
			w.settle(c)
			return outcome{}
		}
		w.startBeside(c)
	}
	var woken <-chan time.Time
	if !wake.IsZero() {
		woken = time.After(time.Until(wake))
	}
	select {
	case c := <-w.results:
		w.settle(c)
	case <-woken:
	}
	return outcome{}
}

func (w *stint) startBeside(c *workflowCall) {
	if w.calls == nil {
		w.calls, w.results = map[*workflow.Effect]*workflowCall{}, make(chan *workflowCall, workflow.MaxCalls)
	}
	ctx, cancel := context.WithCancel(w.r.work)
	w.calls[c.effect], c.cancel = c, cancel
	go func() {
		defer func() { w.results <- c }()
		defer cancel()
		defer panics.AsError(&c.outcome.Err)
		c.make(ctx)
	}()
}

func (c *workflowCall) abandon() {
	c.abandoned = true
	c.cancel()
}

// endCalls cancels and awaits the calls that are still under way.
func (w *stint) endCalls() {
	for _, c := range w.calls {
		c.abandon()
	}
	for len(w.calls) > 0 {
		w.settle(<-w.results)
	}
}

// newCall checks that an effect is allowed, and begins its hop.
func (w *stint) newCall(e *workflow.Effect) (c *workflowCall, err error) {
	c = &workflowCall{
		computer: &w.computer, d: w.r.d, step: w.step, effect: e, key: w.key(e.Key), replies: w.chain.repliesLeft, memory: reservation{of: w.memory},
	}
	var dest string
	switch to, known := w.step.Workflow.Targets[e.Target]; {
	case e.Request != nil:
		if dest, err = w.destinationOf(e.Request); err != nil {
			return nil, err
		}
	case !known:
		return nil, workflow.ConfigurationError("the workflow no longer has the target %s", e.Target)
	case w.step.Workflow.Refusals[to.Channel] != "":
		return nil, workflow.ConfigurationError("%s", w.step.Workflow.Refusals[to.Channel])
	default:
		if dest = to.Channel; dest == "" {
			dest = to.Target.Display()
		}
		if c.event, err = w.eventOf(e); err != nil {
			return nil, err
		}
	}
	if e.AnswersWithin > 0 || c.flow() != "" {
		c.mailbox, c.linkKey, c.noted = w.mailbox(), w.linkKey(e), c.flow() == "" && c.d.Claims != nil
	}
	c.hops = reporter{r: w.r, at: &w.at, in: &w.in, began: w.hops.takeBegan()}
	h := c.hops.call(w.step, ToStep, dest, w.at.event)
	h.Task, h.Attempt = e.Task, w.tried.Attempts+1
	if e.Request != nil {
		h.Method = e.Request.Method
	}
	c.span = c.d.begin(h)
	c.hops.begins(h, c.d.timeout(w.step), 0)
	return c, nil
}

// settle reports a call that has ended, and gives the run its outcome unless it is to be tried again.
func (w *stint) settle(c *workflowCall) {
	e, h, res := c.effect, &c.hops.hop, &c.result
	delete(w.calls, e)
	w.ranOnce = w.ranOnce || e.Once && !notSent(*res)
	if c.noted {
		w.links = w.links.With(c.linkKey)
	}
	later := w.afterConflict(c)
	if later.retry == nil && c.mayTryAgain() {
		later = w.afterAttempt(*res)
	}
	if later.retry != nil {
		h.Pause = later.retry.pause
	}
	switch {
	case c.abandoned, w.r.work.Err() != nil:
	case later.retry != nil && !later.retry.final:
		w.tryAgain(e, later)
	case c.promise != nil:
		w.run.Promise(e, c.linkKey.String(), c.promise.until, c.promise.choices)
		w.effectEnded(true)
	default:
		w.deliver(e, c.outcome)
	}
	if c.abandoned && errors.Is(res.Err, context.Canceled) {
		res.Err = flow.ErrAbandoned
	}
	c.memory.release()
	res.Attempts, h.Took, h.Result = h.Attempt, time.Since(h.Start), res
	w.r.d.end(h, c.span)
	c.hops.ends()
}

// mayTryAgain reports whether the call has failed in a way that a rollout causes, and that the workflow does not deal with.
func (c *workflowCall) mayTryAgain() bool {
	switch res := c.result; {
	case errors.Is(res.Err, egress.ErrNoPlace):
		return true
	case c.effect.Guarded:
		return false
	case notSent(res), res.Status == http.StatusTooManyRequests:
		return true
	default: // the server may have done the work, also if a proxy answers 503
		return !c.effect.Once && (egress.ServerGone(res) || res.Status == http.StatusServiceUnavailable)
	}
}

// afterConflict notes a call with an unknown outcome. It is undecided unless the server says that it still works on such a call.
// The workflow must not hear of that, whatever it deals with itself: a retry of its own would have a new key.
func (w *stint) afterConflict(c *workflowCall) outcome {
	if c.result.Err == nil || c.flow() != "" || c.step.Workflow.Targets[c.effect.Target].Target.NoKey {
		return outcome{}
	}
	if c.result.Resent || outcomeUnknown(c.result) {
		w.run.Doubt(c.effect)
	}
	if c.result.Status == http.StatusConflict {
		if since, again := w.run.Conflict(c.effect, time.Now()); again {
			return whileAtWork(w.step, &retry{tried: w.tried, pauses: w.pauses}, since)
		}
	}
	return outcome{}
}

// afterAttempt counts a failed call as a step's is counted. All calls share the count, which begins anew when any of them ends.
func (w *stint) afterAttempt(res egress.Result) outcome {
	return (&legState{leg: ToStep, tried: w.tried}).afterAttempt(w.step, res)
}

func (w *stint) tryAgain(e *workflow.Effect, o outcome) {
	if w.putOff == nil {
		w.putOff = map[*workflow.Effect]outcome{}
	}
	w.putOff[e] = o
}

func (w *stint) deliver(e *workflow.Effect, o workflow.Outcome) {
	w.grow(o.Data, func() { w.run.Deliver(e, o) }) // else the next turn gives the record back
	w.effectEnded(o.Err == nil && o.Status < http.StatusBadRequest)
}

func (w *stint) effectEnded(succeeded bool) {
	w.tried, w.pauses, w.unsaved, w.succeeded = flow.Tried{}, 0, true, w.succeeded || succeeded
}

// emit stores the event of an effect for the Triggers that want it.
func (w *stint) emit(effect *workflow.Effect) {
	e, err := w.eventOf(effect)
	if why := w.step.Workflow.Refusals[w.step.Workflow.Broker]; why != "" {
		err = workflow.ConfigurationError("%s", why)
	}
	if broker := w.view.Broker(w.step.Workflow.Broker); err == nil && broker != nil {
		w.in.effect, w.hops.emitting = w.key(effect.Key), effect.Task
		wanted, refused := w.out.publishToTriggers(w.step, ToReply, broker, e)
		w.in.effect, w.hops.emitting = "", ""
		switch o := w.published(broker.Channel, refused); {
		case refused == nil && !wanted:
			w.r.d.routed(&Route{Broker: broker.Channel, Event: e, Start: time.Now()})
		case o.verdict == failed:
			err = workflow.LimitError("the event cannot be stored: %v", refused)
		case refused != nil:
			w.tryAgain(effect, o)
			return
		}
	}
	w.ranOnce = w.ranOnce || effect.Once
	w.deliver(effect, workflow.Outcome{Err: err})
}

// make makes the attempt, and sets result and outcome.
func (c *workflowCall) make(ctx context.Context) {
	if c.effect.AnswersWithin > 0 && c.flow() == "" {
		c.makeWithLink(ctx)
	} else {
		c.attempt(ctx)
	}
}

// flow returns the channel of the call's target if that is a flow, else "".
func (c *workflowCall) flow() string { return c.step.Workflow.Targets[c.effect.Target].Channel }

func (c *workflowCall) attempt(ctx context.Context) {
	switch e := c.effect; {
	case e.Operation != nil:
		c.callOperation(ctx)
	case e.Request != nil:
		c.callHTTP(ctx, e.Request, c.key)
	case c.flow() != "":
		c.callFlow(ctx, c.flow())
	default:
		c.callStep(ctx, c.step.Workflow.Targets[e.Target].Target)
	}
	switch res := c.result; {
	case c.outcome.Err != nil || res.Err == nil || c.outcome.Status >= http.StatusMultipleChoices:
	case errors.Is(res.Err, egress.ErrAnswerTooLarge):
		c.outcome.Err = workflow.TooLarge("the answer")
	default:
		c.outcome.Err, c.outcome.TimedOut = res.Err, !notSent(res) && reasonOf(res) == TimedOut
	}
}

// refuse ends a call that cannot be made.
func (c *workflowCall) refuse(why error) {
	c.result, c.outcome = egress.Result{Err: why}, workflow.Outcome{Err: why}
}

func (c *workflowCall) callStep(ctx context.Context, target egress.Target) {
	c.event.Continue(c.hops.hop.Event)
	queue, leave := context.WithTimeoutCause(ctx, egress.PlaceWait, egress.ErrNoPlace)
	defer leave()
	req := egress.Request{
		Target: &target, Event: c.event, Namespace: c.step.Namespace, PreferReply: true, Once: c.effect.Once,
		ReplyOwner: c.step.Channel.LogName(), Called: &c.hops.underWay.called, Queue: queue,
	}
	if c.link != "" {
		req.Event, req.Fields = c.event.With(event.Attribute{Name: LinkAttribute, Value: c.link}), termFields
	}
	if !target.NoKey {
		req.IdempotencyKey = c.key
	}
	c.result = c.d.Sender.Send(ctx, &req, c.step.Policy.Format, c.d.timeout(c.step))
	c.result.Busy = c.result.Busy || errors.Is(c.result.Err, egress.ErrNoPlace)
	c.outcome = workflow.Outcome{Status: c.result.Status}
	if reply := c.result.Reply; reply != nil {
		defer c.d.Discard(reply)
		c.takeAnswer(ctx, reply)
	} else if c.result.Err != nil {
		c.outcome.Data = c.result.Body
	}
}

func (c *workflowCall) takeAnswer(ctx context.Context, e *event.Event) {
	data, err := readData(ctx, e, workflow.MaxData, &c.memory)
	c.outcome.Message, c.result.Err = messageOf(e.Drop(LinkAttribute), data), err
}

// callFlow is a caller of a flow, as a request with a token is. A later call with the same key gets the same answer.
func (c *workflowCall) callFlow(ctx context.Context, log string) {
	view := c.d.Hold()
	defer view.Release()
	inner, run := view.ByLog(log), flow.ContextOf(c.event)
	caller := callerOf(log, run.Run, c.key)
	c.hops.underWay.called.Store(time.Now().UnixNano())
	switch {
	case inner == nil:
		c.refuse(workflow.ConfigurationError("there is no flow %s", log))
		return
	case c.effect.Detached:
		c.result.Status = http.StatusAccepted
		if err := c.enter(ctx, inner, c.event, caller); err != nil {
			c.putOff(err)
		}
		return
	case !inner.Answers() || inner.NoAnswers || c.d.callers == nil:
		c.refuse(workflow.ConfigurationError("the flow %s gives no answer", log))
		return
	}
	waiting := c.d.callers.Expect(caller)
	defer waiting.Close()
	run.Caller = caller
	if err := c.enter(ctx, inner, run.On(c.event), caller); err != nil {
		c.putOff(err)
		return
	}
	answer, found := waiting.Await(ctx, time.Now().Add(shortWait))
	if !found {
		answer, found = c.awaitLater(ctx, waiting)
	}
	switch {
	case !found:
	case answer.Failure != nil:
		c.result = egress.Result{Status: http.StatusBadGateway, Body: []byte("step " + answer.Failure.Step + ": " + answer.Failure.Reason), Err: egress.ErrStatus}
		c.outcome.Err = errorOfFlow(answer.Failure)
	case answer.Event != nil:
		c.result.Status = http.StatusOK
		c.takeAnswer(ctx, answer.Event)
	default:
		c.result.Status = http.StatusNoContent
	}
}

// enter stores the event in the first channel of a flow, where it is one run for each caller.
func (c *workflowCall) enter(ctx context.Context, inner *Channel, e *event.Event, caller flow.Caller) error {
	if err := c.d.roomFor(c.step, inner); err != nil {
		return err
	}
	e, err := c.d.Claims.Rehome(ctx, inner, e, nil)
	if err != nil {
		return err
	}
	claim := once.Claim{
		Namespace: inner.Namespace, Name: caller.ID, Entry: c.d.nonces.next(),
		At: time.Now().Truncate(time.Millisecond), Window: claimcheck.NoteTTL, Optional: true,
	}
	left := publishHorizon
	return c.d.acceptIn(ctx, &left, inner, e, true, claim.AppendTo(repliesLeftHeader(c.replies-1))...)
}
