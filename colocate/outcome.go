package colocate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/colocate/balance"
	"github.com/sidestep-dev/sidestep/colocate/wire"
)

// This file turns a sidecar's answer into the engine's PodResult.

// before is the egress.Request.Before hook. It parses the sidecar's outcome header, and returns how many bytes of the body precede the
// reply event. Those bytes are a copy of the last step's input.
func (a *attempt) before(fields []string) int {
	a.parsed, a.wrong = true, nil
	if fields[0] == "" {
		a.wrong = errNoSidecar
		return 0
	}
	if err := wire.ParseOutcome(fields[0], &a.outcome); err != nil {
		a.wrong = err
		return 0
	}
	return a.outcome.Entering
}

// errNoSidecar means that the answer came from a proxy or another server.
var errNoSidecar = errors.New("the answer has no outcome: it does not come from a sidecar")

// read checks that the outcome reported by the sidecar is possible for the request that we sent. If not, it stores an error in a.wrong.
func (a *attempt) read(got *egress.Result) {
	if !a.parsed { // the client does not call the a.before hook for statuses without an event, so call it here
		a.before(got.Fields)
	}
	if a.wrong != nil {
		a.wrong = fmt.Errorf("status %d: %w", got.Status, a.wrong)
		return
	}
	o := &a.outcome
	switch {
	case o.Kind == wire.Busy, o.Reason == wire.NotMine:
		return // these outcomes are valid with any HTTP status
	case got.Err != nil:
		a.wrong = got.Err
	case o.Kind == wire.Completed && (len(o.Ran) == 0 || len(o.Ran) > a.maxSteps),
		o.Kind == wire.Completed && o.Event && len(o.Ran) < a.maxSteps && !a.plan.chooses,
		o.Kind == wire.Spilled && (o.Step >= a.maxSteps || len(o.Ran) != o.Step):
		a.wrong = fmt.Errorf("%w: %d of %d steps ran, %v at step %d", wire.ErrOutcome, len(o.Ran), a.maxSteps, o.Kind, o.Step)
	case a.plan.chooses && !a.ordered():
		a.wrong = fmt.Errorf("%w: %d of %d steps ran in the order %v", wire.ErrOutcome, len(o.Ran), a.n, o.Order)
	case o.Event != (got.Reply != nil):
		a.wrong = fmt.Errorf("%w: its event is not what it says", wire.ErrOutcome)
	}
}

// ordered reports whether the sidecar's Outcome.Order is valid. It must have an entry for each step that ran, and one more if the chain
// stopped early.
func (a *attempt) ordered() bool {
	o := &a.outcome
	want := len(o.Ran)
	if o.Kind == wire.Spilled {
		want++
		if want == 1 && len(o.Order) == 0 { // no step ran and the order is empty, so the next step is step 0
			o.Order = append(o.Order, 0)
		}
	}
	return len(o.Order) == want && o.Order[0] == 0 && int(slices.Max(o.Order)) < a.n
}

// order converts the step indexes in Outcome.Order to Subscriptions. It returns nil for a chain whose steps always run in the same order.
func (a *attempt) order() []*flow.Subscription {
	if !a.plan.chooses {
		return nil
	}
	steps := make([]*flow.Subscription, len(a.outcome.Order))
	for i, k := range a.outcome.Order {
		steps[i] = a.steps.calls[k].step
	}
	return steps
}

// unanswered handles a request that got no answer, or a truncated one. It returns false if another pod may be tried.
func (a *attempt) unanswered(ctx context.Context, got *egress.Result) (flow.PodResult, bool) {
	switch {
	case ctx.Err() != nil:
		a.choice.Done(balance.Outcome{})
	case errors.Is(got.Err, egress.ErrPayload), errors.Is(got.Err, event.ErrPayloadUnavailable):
		// Reading or storing the payload failed, which is not the pod's fault. The empty result makes the engine call the step directly.
		a.choice.Done(balance.Outcome{})
		return flow.PodResult{}, true
	case errors.Is(got.Err, egress.ErrDial):
		a.choice.Done(balance.Outcome{Result: balance.Failed})
		a.pods.suspend(a.pod, a.handshake)
		a.exclude = append(a.exclude, a.pod.ID)
		return flow.PodResult{}, false
	default:
		a.choice.Done(balance.Outcome{Result: balance.Failed})
		a.pods.suspend(a.pod, a.handshake)
	}
	return a.lost(got.Err), true
}

func (a *attempt) lost(err error) flow.PodResult {
	return flow.PodResult{Outcome: flow.PodLost, Pod: a.pod.ID, PodName: a.pod.Name, Err: err}
}

// done reports the outcome to the balancer.
func (a *attempt) done(r balance.Result, got *egress.Result) {
	o := balance.Outcome{Result: r, RetryAfter: got.RetryAfter, Bytes: a.run.Event.Size()}
	if got.Reply != nil {
		o.Bytes += got.Reply.Size()
	}
	if text := got.Fields[1]; text != "" {
		if err := balance.ParseReport(text, &a.report); err == nil {
			o.Report = &a.report
		}
	}
	a.choice.Done(o)
	switch r {
	case balance.Saturated:
		a.full = a.pod
	case balance.Succeeded:
		a.pods.chainEnded(a.pod)
	}
}

// result converts the sidecar's response to a PodResult for the engine. It returns false if no step was run.
func (a *attempt) result(got *egress.Result) (flow.PodResult, bool) {
	o := &a.outcome
	res := flow.PodResult{Pod: a.pod.ID, PodName: a.pod.Name, Ran: len(o.Ran), Event: got.Reply, Discarded: o.Discarded, Moved: got.Moved + o.Moved, Referred: o.Referred}
	if o.Kind != wire.Busy && o.Reason != wire.NotMine {
		res.Order = a.order()
	}
	hangUp := a.reportCalls(got)
	switch {
	case a.tryAnotherPod():
		// The step is down in this pod. Do not report Saturated, because waiting for the pod would not help.
		a.done(hangUp, got)
		if o.Kind == wire.Busy || o.Step == 0 {
			return flow.PodResult{}, false
		}
		res.Outcome, res.Reason, res.Took = flow.PodSpilled, flow.Away, a.took()
		return a.withRequestEvent(res), true
	case o.Kind == wire.Busy:
		a.done(balance.Saturated, got)
		return flow.PodResult{}, false
	case o.Kind == wire.Completed:
		a.done(balance.Succeeded, got)
		a.plan.learn(len(o.Ran))
		res.Outcome, res.Took = flow.PodCompleted, a.took()
		return a.addEntered(res, got)
	case a.onlyAnswerUnusable():
		a.done(balance.Succeeded, got)
		o.Ran = append(o.Ran, o.Seen.Timing)
		res.Outcome, res.Ran, res.Took = flow.PodCompleted, len(o.Ran), a.took()
		return res, true
	case o.Reason == wire.NotMine:
		a.done(balance.Abandoned, got)
		a.pods.suspend(a.pod, a.handshake)
		return flow.PodResult{}, false
	case o.Reason == wire.Overload && o.Step == 0:
		a.done(balance.Saturated, got)
		return flow.PodResult{}, false
	case o.Reason == wire.Unreachable:
		a.done(hangUp, got)
	default:
		a.done(balance.Succeeded, got)
	}
	if o.Step == 0 && !o.Reason.Attempted() {
		// Another pod may have room for the event. But if the answer was too large, every further try could repeat the step's work.
		return flow.PodResult{}, o.Seen.Took > 0
	}
	res.Outcome, res.Reason, res.Took = flow.PodSpilled, spillReasons[o.Reason], a.took()
	if o.Reason.Attempted() {
		res.Seen = o.Result()
		res.Took = append(res.Took, o.Seen.Wait+o.Seen.Took)
	}
	return a.withRequestEvent(res), true
}

// withRequestEvent falls back to the event that we sent, if the sidecar stopped after some steps and returned no event. The sidecar never
// sends back the event that it got from us.
func (a *attempt) withRequestEvent(res flow.PodResult) flow.PodResult {
	if res.Event == nil && res.Ran > 0 {
		res.Event = a.run.Event
	}
	return res
}

// tryAnotherPod reports whether the chain stopped because a step is down, and should continue in another pod. If the step never got the
// event, we always retry. If the step exited during the call, we retry only once, because the event may crash the step in every pod.
func (a *attempt) tryAnotherPod() bool {
	switch o := &a.outcome; {
	case o.Away():
		return true
	case a.again || !o.Ended():
		return false
	}
	a.again = true
	return true
}

// onlyAnswerUnusable detects a success that older sidecars report as a failure. The last step answered 2xx with an invalid event, but its
// answer would have been discarded anyway.
func (a *attempt) onlyAnswerUnusable() bool {
	o := &a.outcome
	return o.Reason == wire.Status && o.Seen.Status >= 200 && o.Seen.Status <= 299 && !a.plan.chooses && !a.run.WantsAnswer &&
		a.steps.calls[o.Step].step.Reply == nil
}

var spillReasons = [...]flow.SpillReason{
	wire.Overload: flow.Overloaded, wire.Status: flow.Failed, wire.Timeout: flow.TimedOut,
	wire.Unreachable: flow.Refused, wire.Checkpoint: flow.Checkpoint, wire.TooLarge: flow.TooLarge,
	wire.NotMine: flow.Misplaced,
}

// took returns the duration of each step that ran, including its wait for a slot.
func (a *attempt) took() []time.Duration {
	out := make([]time.Duration, len(a.outcome.Ran), len(a.outcome.Ran)+1)
	for i, t := range a.outcome.Ran {
		out[i] = t.Wait + t.Took
	}
	return out
}

// addEntered sets res.Entered to the last step's input. That event becomes the dead letter if the step's reply cannot be delivered.
func (a *attempt) addEntered(res flow.PodResult, got *egress.Result) (flow.PodResult, bool) {
	switch {
	case res.Ran == 1:
		res.Entered = a.run.Event
	case len(got.Before) > 0:
		e, err := wire.ParseEvent(got.Before)
		if err != nil {
			a.pods.logger.Warn("cannot read what entered the last step in a pod", "pod", a.pod.ID, "error", err)
			break // the engine can reproduce the input event if needed
		}
		res.Entered = e
	}
	return res, true
}
