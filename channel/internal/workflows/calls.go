package workflows

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/limits"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/internal/waking"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// call is one attempt at a workflow effect. Concurrent calls run in their own goroutines, which may use only the activation's
// step, computer and memory.
type call struct {
	*computer
	rt      *Runtime
	step    *flow.Step
	effect  *workflow.Effect
	key     string
	hosts   []string     // hosts that an HTTP request is allowed to reach
	event   *event.Event // the event to send, if the effect calls a step or flow
	replies int          // remaining hops before a chain of events is stopped as an endless loop
	memory  memoryReservation

	patience time.Duration // how long at least a kept answer waits for room

	// State of a call that may be answered late. See answers.go.
	mailbox, linkKey join.Key
	link             waits.LinkURL // zero unless the call carries a link
	noted            bool          // a waits.LinkWait may be stored under linkKey, so the link must be closed later
	promise          *promise
	putOffSince      time.Time // when the call was first postponed; zero for the first attempt

	// State of a call that is subject to a limit. See limits.go.
	permit   *limits.Permit
	fetching context.Context

	attempt   engine.Attempt
	visit     *waking.Visit     // nil unless a step of the flow can scale to zero
	intent    *engine.Intent    // nil unless the call is unrepeatable
	queued    *egress.QueueTime // time spent queued for the server; nil unless the workflow task has a timeout
	cancel    context.CancelFunc
	abandoned bool
	again     bool // this attempt is a retry
	retried   int  // retries by a "try" task plus uncounted attempts; added to the displayed attempt number

	result  egress.Result
	outcome workflow.Outcome
}

// perform starts the ready effects, and blocks until there is a reason to advance the run.
func (w *activation) perform(ready []*workflow.Effect, wake time.Time) engine.Outcome {
	for _, e := range ready {
		emits := e.Request == nil && e.Target == ""
		if (emits || e.Once) && !w.writer.AwaitRecord() {
			return engine.EndAs(flow.GivenBack)
		}
		if emits {
			w.emit(e)
			return engine.Outcome{}
		}
		c, err := w.newCall(e)
		switch {
		case err != nil:
			// An edit of the workflow has made this retry impossible, but an earlier attempt may have succeeded. A catch block would assume
			// that the call failed, and might start compensating. So use a LimitError, which workflows cannot catch.
			if w.run.IsUnsure() && w.run.Program().Text != w.step.Workflow.Definition {
				err = workflow.LimitError("a call whose outcome is unknown cannot be repeated after an edit: %v", err)
			}
			w.deliver(e, workflow.Outcome{Err: err})
			return engine.Outcome{}
		case w.run.IsStopped(e):
			c.queued = new(egress.QueueTime)
			wake = sidelog.Older(wake, w.run.StartClock(e, time.Now(), c.queued.Take))
		case len(ready) == 1 && len(w.calls) == 0 && wake.IsZero() && len(w.limited.queues) == 0: // common case: a single call needs no goroutine
			defer c.attempt.End(nil) // in case the call panics
			c.make(w.Context())
			w.finishCall(c)
			return engine.Outcome{}
		}
		w.startBeside(c)
	}
	w.await(wake)
	return engine.Outcome{}
}

func (w *activation) startBeside(c *call) {
	if w.calls == nil {
		w.calls, w.results = map[*workflow.Effect]*call{}, make(chan *call, workflow.MaxCalls)
	}
	ctx, cancel := context.WithCancel(w.Context())
	w.calls[c.effect], c.cancel = c, cancel
	if c.queued != nil {
		ctx = c.queued.In(ctx)
	}
	go func() {
		defer func() { w.results <- c }()
		defer cancel()
		defer panics.AsError(&c.outcome.Err)
		c.make(ctx)
	}()
}

func (c *call) abandon() {
	c.abandoned = true
	c.cancel()
}

// endCalls cancels the calls in flight and waits for them to return.
func (w *activation) endCalls() {
	for _, c := range w.calls {
		c.abandon()
	}
	for len(w.calls) > 0 {
		w.finishCall(<-w.results)
	}
}

// newCall checks that an effect is allowed, prepares its call, and reports the start of the attempt.
func (w *activation) newCall(e *workflow.Effect) (c *call, err error) {
	c = &call{
		computer: &w.computer, rt: w.rt, step: w.step, effect: e, key: w.key(e.Key), replies: w.Chain().RepliesLeft, memory: memoryReservation{of: w.memory},
	}
	if e.Keeps {
		w.rt.Engine.NoteProducer(w.step.UID)
		c.patience = w.patience()
		if err = w.files().Admit(len(w.run.Files())); err != nil {
			return nil, err
		}
	}
	var dest, method string
	switch to, known := w.step.Workflow.Targets[e.Target]; {
	case e.Request != nil:
		method, c.hosts = e.Request.Method, w.hosts()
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
		c.putOffSince = w.tried(e).UncountedSince
		c.mailbox, c.linkKey, c.noted = w.mailbox(), w.linkKey(e), c.flow() == "" && c.rt.Claims != nil
	}
	c.again, c.retried = w.run.Attempts(e) != workflow.Attempts{}, e.Retried()+w.run.Attempts(e).Uncounted
	c.attempt = w.reporter.Begin(w.step, dest, e.Task, method, w.tried(e).Attempts+1)
	if e.Once && c.flow() == "" { // record an intent so that the call is made only once; flows deduplicate by themselves
		if c.intent = w.writer.Intent(w.step, c.key, intentNumber(e, w.tried(e))); c.intent != nil {
			c.intent.Logged = w.log != nil
		}
	}
	w.givePermit(c)
	if w.run.Chose != nil {
		c.visit = w.rt.Waker.TaskCalls(w.step, e.Stage(), w.At().Event, c.again || c.retried > 0, c.attempt.Called())
	}
	return c, nil
}

// finishCall reports a finished call, and either schedules a retry or delivers the outcome to the run.
func (w *activation) finishCall(c *call) {
	e, h, res := c.effect, c.attempt.Hop(), &c.result
	delete(w.calls, e)
	w.hasCalled = true
	w.ranOnce = w.ranOnce || e.Once && !engine.NotSent(*res)
	if c.noted {
		w.trackLink(c.linkKey)
	}
	w.run.EndAttempt(e, !egress.FoundNoPlace(res))
	if res.RetryAfter > 0 {
		c.outcome.RetryAfter = min(res.RetryAfter, *c.policy().RetryAfterMax)
	}
	w.lastTask, w.lastAttempt = e.Task, h.Attempt+c.retried
	again := w.nextAttempt(c)
	c.intent.End(res, again != nil && intentNumber(e, again.Tried) == intentNumber(e, w.tried(e)))
	if again != nil && !c.abandoned {
		h.Pause = again.Pause
	}
	if fault, is := c.outcome.Err.(*workflow.Error); is && c.flow() != "" && res.Status == http.StatusBadGateway && fault.Status >= http.StatusBadRequest {
		// A called flow that fails shows up as a 502. Report the status of its own error instead. This must come after nextAttempt, which
		// would retry a status such as 503.
		res.Status = fault.Status
	}
	w.recordCall(c, h, time.Since(h.Start))
	switch {
	case c.abandoned, w.Context().Err() != nil:
		if e.File == nil { // delete the unused answer file, unless a file was sent: the two could be the same
			c.discard(c.outcome.File)
		}
	case errors.Is(res.Err, engine.ErrCopyFinished):
		w.isCopy = true
	case again != nil:
		w.tryAgain(c, again)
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
	c.attempt.End(res)
}

func (w *activation) deliver(e *workflow.Effect, o workflow.Outcome) {
	if w.intake.held {
		w.run.StopClockIfInTime(e, time.Now())
	}
	w.grow(o.Data, func() { w.run.Deliver(e, o) }) // the result is ignored: the next turn notices a cancelled task
	w.effectEnded(o.Err == nil && o.Status < http.StatusBadRequest)
}

func (w *activation) effectEnded(succeeded bool) {
	w.pauses, w.unsaved, w.succeeded = 0, true, w.succeeded || succeeded
}

// emit stores the event of an effect for the Triggers that want it.
func (w *activation) emit(effect *workflow.Effect) {
	e, err := w.eventOf(effect)
	if why := w.step.Workflow.Refusals[w.step.Workflow.Broker]; why != "" {
		err = workflow.ConfigurationError("%s", why)
	}
	if broker := w.View().Broker(w.step.Workflow.Broker); err == nil && broker != nil {
		switch o, refused := w.writer.Emit(w.step, broker, e, w.key(effect.Key), effect.Task); {
		case o.Verdict == engine.Failed:
			err = workflow.LimitError("the event cannot be stored: %v", refused)
		case refused != nil:
			if w.unstored == nil {
				w.unstored = map[*workflow.Effect]engine.Outcome{}
			}
			w.unstored[effect] = o
			return
		}
	}
	w.ranOnce = w.ranOnce || effect.Once
	w.recordEmit(effect, e, err)
	w.deliver(effect, workflow.Outcome{Err: err})
}

// make performs the call, and sets c.result and c.outcome.
func (c *call) make(ctx context.Context) {
	defer c.endPermit()
	if c.visit != nil {
		defer c.endVisit()
	}
	if c.effect.AnswersWithin > 0 && c.flow() == "" {
		c.makeWithLink(ctx)
	} else {
		c.dispatch(ctx)
	}
}

func (c *call) endVisit() {
	defer c.visit.End()
	h := c.attempt.Hop()
	if h.ColdStart = c.visit.Called(h, time.Since(h.Start), &c.result); c.promise != nil {
		c.visit.Outlive()
	}
}

// flow returns the channel of the call's target if that is a flow, else "".
func (c *call) flow() string { return c.step.Workflow.Targets[c.effect.Target].Channel }

func (c *call) dispatch(ctx context.Context) {
	if c.keepsAnswer() && c.flow() == "" { // a flow's answer can be fetched again without a second run
		ctx = claimcheck.WithPatience(ctx, c.patience, c.rt.Timeout(c.step)/2)
	}
	switch e := c.effect; {
	case e.Operation != nil:
		c.callOperation(ctx)
	case e.Request != nil:
		if c.callHTTP(ctx, e.Request, c.key); c.result.Status >= http.StatusBadRequest {
			c.hide(workflow.MaskOfPath(e.Request.URL, c.step.Workflow.Definition))
		}
	case c.flow() != "":
		if c.awaitTurn(ctx) {
			c.callFlow(ctx, c.flow())
		}
	default:
		c.callStep(ctx, c.step.Workflow.Targets[e.Target].Target)
	}
	if c.intent.Waits() {
		c.putOff(c.result.Err)
	}
	if e := c.effect; e.Keeps || e.File != nil || errors.Is(c.result.Err, egress.ErrPayload) {
		c.afterFiles()
	}
	switch res := c.result; {
	case c.outcome.Err != nil || res.Err == nil || c.outcome.Status >= http.StatusMultipleChoices:
	case errors.Is(res.Err, egress.ErrAnswerTooLarge):
		c.outcome.Err = workflow.TooLarge("the answer")
	default:
		c.outcome.Err, c.outcome.TimedOut = res.Err, !engine.NotSent(res) && engine.ReasonOf(res) == flow.TimedOut
	}
}

// refuse fails the call permanently with the given error.
func (c *call) refuse(why error) {
	c.result, c.outcome = egress.Result{Err: why}, workflow.Outcome{Err: why}
}

func (c *call) callStep(ctx context.Context, target egress.Target) {
	c.event.Continue(c.attempt.Hop().Event)
	req := egress.Request{
		Target: &target, Event: c.event, IdempotencyKey: c.key, PreferReply: true, Once: c.effect.Once, ReplyOwner: c.step.Channel.LogName(),
		BeforeSend: c.unlessCancelled,
	}
	defer c.boundSlotWait(ctx, &req)()
	if c.effect.Guarded {
		req.MaxRefusal = workflow.MaxRefusal
	}
	var link engine.Link
	if c.link.Text != "" {
		link = c.link
	}
	c.result = c.intent.Guard(ctx, &req, func() egress.Result { return c.attempt.Send(ctx, &req, link) })
	c.result.Busy = c.result.Busy || errors.Is(c.result.Err, egress.ErrNoPlace)
	c.outcome = workflow.Outcome{Status: c.result.Status}
	if reply := c.result.Reply; reply != nil {
		defer c.discardReply(reply)
		c.takeAnswer(ctx, reply)
	} else if refusal := c.result.Refusal; refusal != nil {
		c.outcome.Header, c.outcome.ContentType, c.outcome.Data = refusal.Header, refusal.Header["content-type"], refusal.Body
		c.result.Refusal = nil // only the workflow's catch may see the full response, not observers
	} else if c.result.Err != nil {
		c.outcome.Data = c.result.Body
	}
}

func (c *call) takeAnswer(ctx context.Context, e *event.Event) {
	if c.keepsAnswer() {
		c.outcome.Message = messageOf(e.Drop(waits.LinkAttribute), nil)
		c.outcome.File, c.result.Err = c.takeFile(ctx, e)
		return
	}
	data, err := readData(ctx, e, workflow.MaxData, &c.memory)
	c.outcome.Message, c.result.Err = messageOf(e.Drop(waits.LinkAttribute), data), err
}

// callFlow sends the call's event to another flow and waits for its answer. Repeating the call with the same key gets the same answer.
func (c *call) callFlow(ctx context.Context, log string) {
	view := c.rt.Tables.Hold()
	defer view.Release()
	inner, run := view.ByLog(log), flow.ContextOf(c.event)
	caller := callerOf(log, run.Run, c.key)
	c.attempt.Called().Store(time.Now().UnixNano())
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
	case !inner.Answers() || inner.NoAnswers || c.rt.Callers == nil:
		c.refuse(workflow.ConfigurationError("the flow %s gives no answer", log))
		return
	}
	// This call was postponed before, perhaps because it published its event and then found the payload store down. So write to the store
	// first this time. Otherwise each retry during the outage would publish another copy.
	if !c.putOffSince.IsZero() && !c.noteWait(ctx) {
		return
	}
	waiting := c.rt.Callers.Expect(caller)
	defer waiting.Close()
	run.Caller = caller
	if err := c.enter(ctx, inner, run.On(c.event), caller); err != nil {
		c.putOff(err)
		return
	}
	answer, found := waiting.Await(ctx, time.Now().Add(engine.ShortWait))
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

// enter stores e in the first channel of a flow. Events with the same caller ID start only one run.
func (c *call) enter(ctx context.Context, inner *flow.Channel, e *event.Event, caller flow.Caller) error {
	reservation := &engine.Reservation{
		Namespace: inner.Namespace, Name: caller.ID, Entry: c.rt.Nonces.Next(),
		At: cmp.Or(c.putOffSince, time.Now()).Truncate(time.Millisecond), Window: claimcheck.NoteTTL,
	}
	return c.rt.Engine.Forward(ctx, c.step, inner, e, reservation, c.replies-1)
}
