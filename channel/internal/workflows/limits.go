package workflows

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/limits"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// This file makes workflow calls wait for rate and concurrency limits. The run is normally stored while it waits, but stays in memory if
// it has other calls in flight. The wait is invisible to the interpreter, and does not count as an attempt.

// DeclaredLimits implements limits.Declared.
func DeclaredLimits(w *flow.Workflow) iter.Seq2[string, limits.Rule] {
	return func(yield func(string, limits.Rule) bool) {
		for _, l := range workflow.LimitsIn(w.Definition) {
			if !yield(l.Name, limits.Rule{Rate: l.Rate, MaxInFlight: l.MaxInFlight}) {
				return
			}
		}
	}
}

// limitedCalls tracks an activation's pending calls that are subject to a limit.
type limitedCalls struct {
	holder *limits.Holder // created for the first limited call
	calls  map[*workflow.Effect]*limitedCall
	queues []limits.Queue // queues of the calls that are due but have no permit
	late   int            // how many of the calls admitted since the last enqueue may be answered late
}

type limitedCall struct {
	queue  limits.Queue
	permit *limits.Permit
	fresh  bool // activation.refresh has already checked the call for stale timestamps
}

// queueOf picks the one limiter queue in which a call waits, since several limits may apply. It picks the target's per-key limit if there
// is one, else the task's limit, else the target's overall limit. The Sender enforces the overall limit in any case.
func (w *activation) queueOf(e *workflow.Effect) limits.Queue {
	target := w.step.Workflow.Targets[e.Target].Target
	if l := e.Limit; l != nil && target.PerKey.By == "" {
		return limits.Queue{
			Name: limits.Name{Namespace: w.step.Channel.Namespace, Declared: l.Name}, Key: e.LimitKey, Caller: w.step.Channel.Namespace,
			Rule: limits.Rule{Rate: l.Rate, MaxInFlight: l.MaxInFlight},
		}
	}
	sent, err := event.FromFields([]event.Attribute{{Name: "content-type", Value: event.StructuredContentType}}, e.Event)
	if err != nil {
		sent = new(event.Event) // any queue will do, because a call with an invalid event fails anyway
	}
	return limits.QueueAt(w.step.Channel.Namespace, &target, sent)
}

// admit reports whether a due call may start.
func (w *activation) admit(e *workflow.Effect) bool {
	late := w.mayAnswerLate(e)
	admitted := (!late || w.limited.late < w.roomForAnswers()) && w.takePermit(e)
	if admitted && late {
		w.limited.late++
	}
	return admitted
}

// takePermit reports whether a call has no limit, or has obtained a permit.
func (w *activation) takePermit(e *workflow.Effect) bool {
	if target := w.step.Workflow.Targets[e.Target].Target; e.Limit == nil && !target.Limited() {
		return true
	}
	l := &w.limited
	if l.holder == nil {
		woken, _ := w.Input().Permit.(*limits.Permit)
		l.holder, l.calls = w.rt.Limits.Holder(woken), map[*workflow.Effect]*limitedCall{}
	}
	c := l.calls[e]
	if c == nil {
		c = &limitedCall{queue: w.queueOf(e)}
		l.calls[e] = c
	}
	if c.permit != nil || slices.Contains(l.queues, c.queue) {
		return c.permit != nil
	}
	if w.rt.Mailboxes.Leads(w.step.UID) {
		c.permit = l.holder.Take(c.queue)
	}
	if c.permit == nil && len(l.queues) < workflow.MaxCalls {
		l.queues = append(l.queues, c.queue)
	}
	return c.permit != nil
}

// refresh reports whether any call went stale while it waited for a rate or concurrency limit. That happens if its arguments use the
// current time. The caller must then advance the run, which evaluates those arguments again.
func (w *activation) refresh(ready []*workflow.Effect) (stale bool) {
	for _, e := range ready {
		if c := w.limited.calls[e]; c != nil && !c.fresh {
			c.fresh, stale = true, w.run.Refresh(e) || stale
		}
	}
	return stale
}

// enqueue releases the limiter permits of calls that the run no longer wants, and queues the calls that still need one. It queues them only
// if the run stays in memory for other calls (busy). Otherwise that happens when the run is stored.
func (w *activation) enqueue(wanted []*workflow.Effect, busy bool) {
	l := &w.limited
	if l.late = 0; l.holder == nil {
		if woken := w.Input().Permit; woken != nil {
			woken.End()
		}
		return
	}
	for e, c := range l.calls {
		if !slices.Contains(wanted, e) {
			c.permit.End()
			delete(l.calls, e)
		}
	}
	if busy && w.rt.Mailboxes.Leads(w.step.UID) {
		l.holder.WaitIn(l.queues...)
	} else {
		l.holder.WaitIn()
	}
}

// recordLimit records in history that the run is parked because of a limit.
func (w *activation) recordLimit(step workflow.Step) {
	if i := slices.IndexFunc(step.Effects, func(e *workflow.Effect) bool { return w.limited.calls[e] != nil }); i >= 0 && w.page != nil {
		w.page.Wait(step.Effects[i].Task, history.ForLimit, time.Time{})
		w.tapeStep()
	}
}

func (w *activation) givePermit(c *call) {
	if admitted := w.limited.calls[c.effect]; admitted != nil {
		c.permit, c.fetching, admitted.permit = admitted.permit, w.Fetching(), nil
	}
}

// boundSlotWait limits how long req may wait if its server has too many requests in flight. A call that has already passed a rate or
// concurrency limiter may wait until shutdown. A timeout would send it back to that limiter's queue, and such calls are few.
func (c *call) boundSlotWait(ctx context.Context, req *egress.Request) (leave func()) {
	if c.permit == nil {
		req.Queue, leave = context.WithTimeoutCause(ctx, egress.PlaceWait, egress.ErrNoPlace)
		return leave
	}
	queue, end := context.WithCancelCause(ctx)
	stop := context.AfterFunc(c.fetching, func() { end(egress.ErrNoPlace) })
	req.Queue, req.Ticket = queue, c.permit
	return func() {
		stop()
		end(nil)
	}
}

// unlessCancelled is a BeforeSend hook that fails if the run was cancelled while the request waited for a slot.
func (c *call) unlessCancelled(context.Context) error {
	if c.rt.Runs.IsCancelled(c.step, c.attempt.Hop().Event) {
		return egress.ErrNoPlace // this error says that nothing was sent, and the activation's next turn ends the run
	}
	return nil
}

// awaitTurn waits until the rate limit allows a call to another flow. For HTTP calls, the Sender does this waiting. On failure, awaitTurn
// sets c.result and returns false.
func (c *call) awaitTurn(ctx context.Context) bool {
	if c.permit == nil {
		return true
	}
	err := c.permit.Await(ctx, func(bool) error { return nil })
	if err != nil {
		c.result = egress.Result{Err: err, Busy: true, Waited: 1}
	}
	return err == nil
}

// endPermit releases the call's permit and reports the result to the limiter.
func (c *call) endPermit() {
	if c.permit != nil {
		c.permit.Answered(&c.result, new(c.policy()))
	}
}
