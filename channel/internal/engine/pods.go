package engine

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
)

// How a task runs steps in a pod, and handles the answer:
//
//	decide how many steps the pod may run (offer) --> Pods.Run
//	                                                    |-- PodCompleted --> forward the last step's answer
//	                                                    |-- PodSpilled ----> continue from the step at which the pod stopped
//	                                                    '-- PodLost -------> call the steps again, one by one

// offer returns how many steps, starting with s, a pod may run. It stops before an at-most-once step, because if the pod died we could not
// tell whether that step ran. It also stops before a step that is mirrored to a shadow service, because the pod would not return the input
// that the shadow needs.
func (ch *chainState) offer(s *flow.Step, wantsAnswer bool) int {
	c := s.Chain
	if ch.stepwise || ch.r.eng.Pods == nil {
		return 0
	}
	n := 1
	if ch.r.fetch.Err() != nil || ch.riskLeft() <= 0 {
		return n // shutting down, or CheckpointAfter has passed: run only one step, so that its answer is stored
	}
	if len(c.Followers) > 0 {
		if slices.ContainsFunc(ch.Ran, c.Follows) {
			return n // run only s; otherwise the pod might go on to a step that this task has already run
		}
		return max(n, min(flow.MaxSteps-len(ch.Ran), ch.RepliesLeft))
	}
	for n < len(c.Steps) && len(ch.Ran)+n < flow.MaxSteps && !slices.Contains(ch.Ran, c.Steps[n].UID) && c.Step(n).Can(flow.RunInPod) {
		if wantsAnswer && c.Step(n-1).Last() {
			break
		}
		n++
	}
	return n
}

// riskLeft returns how much longer the event may pass from step to step before it must be stored (see Tuning.CheckpointAfter). ch.Started
// is adjusted to leave out time spent transferring data, because storing the event would take that time too.
func (ch *chainState) riskLeft() time.Duration {
	return ch.r.eng.CheckpointAfter() - time.Since(ch.Started)
}

// runInPod tries to run s, and as many following steps as allowed, in one pod.
func (t *task) runInPod(s *flow.Step) flow.PodResult {
	n := t.chain.offer(s, wantsAnswer(t.at.Event))
	if n == 0 {
		return flow.PodResult{}
	}
	var order *flow.PodOrder
	if n > 1 && s.Next != nil && s.Next.Channel.Ordered {
		n = t.stepsInOrder(s, n)
	}
	if n > 1 && s.Next != nil && s.Next.Channel.Ordered || t.queue.lockAt(s) != nil {
		order = t.queue.podOrder()
	}
	eng := t.r.eng
	h := t.hops.call(s, flow.ToStep, s.Address, t.at.Event)
	if t.at.pod != "" {
		h.Travel = flow.ShortCircuited // the event is moving from a busy pod to another pod
	}
	var err error
	if h.Event, err = eng.Claims.WithOriginLink(t.r.work, s.Channel, h.Event); err != nil {
		return flow.PodResult{} // fall back to a direct call, which gets the same error and waits for the store
	}
	span := eng.BeginHop(h)
	last := s.Chain.Step(min(n, len(s.Chain.Steps)) - 1)
	run := flow.PodRun{
		Chain: s.Chain, Most: n, Event: h.Event, Traced: span != nil, Key: t.in.rec.Key, Budget: t.chain.riskLeft(), Order: order,
		AttemptTimeout: eng.AttemptTimeout, ReplyOwner: last.ReplyOwner(), ReplyMemory: replyMemory(last, t.sender.newRelay(last)), Spilled: t.at.pod,
		Scope: flow.RunOf(t.at.Event).Scope, Carry: s.Channel.CarriedInPods(), WantsAnswer: wantsAnswer(t.at.Event) || last.JoinsAnswer(),
	}
	if eng.Claims == nil {
		run.Room = eng.maxRecordBytes - flow.MaxProgressHeader
	}
	t.hops.begins(h, 0, n)
	defer t.hops.ends()
	res := eng.Pods.Run(t.r.work, &run)
	t.chain.Started = t.chain.Started.Add(res.Moved)
	if span != nil && (res.Outcome == flow.NotRun || res.Outcome == flow.PodSpilled && len(res.Took) == 0) {
		t.sender.offered = &earlyAttempt{hop: *h, span: span}
	}
	if res.Outcome == flow.NotRun {
		return flow.PodResult{}
	}
	// A step may echo a payload URL that we sent it in an earlier, direct call. Remove such URLs from the answer.
	if res.Event, err = eng.Claims.Returned(t.r.work, res.Event, payload.Handed{Event: h.Event, Owner: run.ReplyOwner}); err != nil {
		res.Outcome, res.Err = flow.PodLost, err
	}
	if res.Event == nil {
		t.sender.replies.Failed()
	}
	res.Event, res.Entered = t.at.fromPod(s, res.Event), t.at.fromPod(s, res.Entered)
	t.observe(s.Chain.Ran(res.Order), h, &res, span)
	if res.Outcome == flow.PodSpilled && res.Ran == 0 && !calledStep(res.Reason) {
		return flow.PodResult{}
	}
	return res
}

var errNoPod = errors.New("no pod took the event")

// endOffer ends the trace span that runInPod left open, if any. When no pod takes the event, runInPod keeps its span for the direct call to
// the step that normally follows. endOffer cleans up if that call never used it.
func (snd *sender) endOffer() {
	if o := snd.offered; o != nil {
		snd.offered, o.hop.Took, o.hop.Result = nil, time.Since(o.hop.Start), &egress.Result{Err: errNoPod}
		o.span.End(&o.hop)
	}
}

// wantsAnswer reports whether a caller or an outer flow wants the last step's answer to e.
func wantsAnswer(e *event.Event) bool { return hasCaller(e) || IsNested(e) }

// fromPod cleans up an event that a pod returned. It reattaches the run's state (flow.Context), which steps do not see. It also removes the
// download URL of the flow's original payload: a step may have echoed that URL, and it must not be stored.
func (at *LegState) fromPod(s *flow.Step, e *event.Event) *event.Event {
	if e == nil {
		return nil
	}
	return payload.WithoutOriginLink(s.Channel, e).WithContextOf(at.Event)
}

// backFromPod returns the outcome of a run in a pod that began at s.
func (t *task) backFromPod(s *flow.Step, res *flow.PodResult) Outcome {
	c := s.Chain.Ran(res.Order)
	switch {
	case res.Outcome == flow.PodLost:
		return t.podLost(res)
	case res.Outcome == flow.PodSpilled && res.Ran > 0:
		return t.podSpilled(c, res)
	case res.Outcome == flow.PodSpilled && succeededAnyway(s, res.Seen):
		return unusableAnswer(res.Seen)
	case res.Outcome == flow.PodSpilled:
		return t.at.AfterAttempt(s, res.Seen)
	}
	if res.Discarded {
		t.r.eng.bodyDiscarded(c[res.Ran-1], t.at.Event)
	}
	t.chain.passed(c, res.Ran-1)
	t.sender.keep(res.Event)
	if res.Ran == 1 {
		return AnsweredWith(res.Event)
	}
	return AnsweredWith(res.Event).At(c[res.Ran-1], t.at.lastInPod(c, res, t.at.Steps))
}

// lastInPod reconstructs the input of the last step that the pod ran. If the pod did not return that input, the event is a placeholder.
func (at *LegState) lastInPod(c []*flow.Step, res *flow.PodResult, steps flow.Steps) Position {
	return Position{Event: afterSteps(c[:res.Ran-1], cmp.Or(res.Entered, at.Event)), Steps: steps, Travel: flow.InPod, inputUnknown: res.Entered == nil}
}

// afterSteps updates e's flow.Run as if e had passed the given steps. The pod's sidecar does the same, so both derive the same idempotency
// keys.
func afterSteps(ran []*flow.Step, e *event.Event) *event.Event {
	run := flow.RunOf(e)
	for _, s := range ran {
		run = run.After(s)
	}
	return run.On(e)
}

// podSpilled handles an event that a pod returned in mid-chain. If a step failed, the event is stored in that step's log for a retry.
func (t *task) podSpilled(c []*flow.Step, res *flow.PodResult) Outcome {
	last, next := c[res.Ran-1], c[res.Ran]
	res.Event = afterSteps(c[:res.Ran], res.Event)
	back := Position{Event: res.Event, Steps: next.Channel.Steps(), Travel: flow.InPod}
	t.chain.passed(c, res.Ran)
	t.sender.keep(res.Event)
	t.hops.spilled = res.Reason
	switch {
	case calledStep(res.Reason):
		return new(LegState).AfterAttempt(next, res.Seen).At(next, back)
	case elsewhere(res.Reason) && t.r.fetch.Err() == nil && t.chain.riskLeft() > 0 && !t.r.eng.Tight(res.Event):
		back.pod = res.Pod
		return Outcome{}.At(next, back)
	case elsewhere(res.Reason), res.Reason == flow.TooLarge && !t.r.eng.Tight(res.Event):
		return Outcome{Verdict: MustBeStored}.At(next, back)
	case c[0].ReplyBroker != nil:
		t.chain.RepliesLeft++ // undo the last decrement by chain.passed: this answer is counted when it is published to the Broker
	}
	return Outcome{Verdict: AnswerIsBack, Answer: res.Event}.At(last, t.at.lastInPod(c, res, last.Steps()))
}

// calledStep reports whether a pod stopped because it called a step and the call failed. That counts as an attempt.
func calledStep(r flow.SpillReason) bool {
	return r == flow.Failed || r == flow.TimedOut || r == flow.Refused
}

// elsewhere reports whether a pod's reason for stopping allows us to try the step in another pod right away.
func elsewhere(r flow.SpillReason) bool { return r == flow.Overloaded || r == flow.Away }

// podLost handles a pod that died or became unreachable. We cannot tell which steps ran, so no attempt is counted. The steps are
// then called one by one until the event is next stored, which guarantees progress even if the pod keeps dying.
func (t *task) podLost(res *flow.PodResult) Outcome {
	if t.r.work.Err() != nil {
		return EndAs(flow.GivenBack)
	}
	t.r.eng.Logger.Warn("a pod did not answer; its steps run again",
		"log", t.r.log, "subscription", t.r.uid, "pod", res.Pod, "error", res.Err)
	t.chain.stepwise, t.chain.mayRepeat = true, true
	if t.at.Travel == flow.InPod {
		return Outcome{Verdict: MustBeStored}
	}
	return Outcome{}
}

// passed records that a pod has run the first n steps of c.
func (ch *chainState) passed(c []*flow.Step, n int) {
	for _, s := range c[:n] {
		ch.Ran = append(ch.Ran, s.UID)
		if c[0].ReplyBroker != nil { // the pod forwarded the answer on the Broker's behalf, which counts against the reply limit
			ch.r.eng.answersBroker(s, ch.RepliesLeft)
			ch.RepliesLeft--
		}
	}
}

// observe reports a Hop for each step that a pod called, starting with h. To estimate the start times, it assumes that half of
// the overhead (time not spent in any step) came before the first step.
func (t *task) observe(c []*flow.Step, h *flow.Hop, res *flow.PodResult, span Span) {
	rep, beside := &t.hops, time.Since(h.Start)
	if res.Outcome == flow.PodLost {
		res.Took = append(res.Took[:0], beside)
	}
	for _, took := range res.Took {
		beside -= took
	}
	h.Pod = cmp.Or(res.PodName, res.Pod)
	visit := t.sender.visit
	if visit != nil && len(res.Took) > 0 { // count the wait for the pod as the first step's time, not as overhead
		h.ColdStart = min(visit.Called(h, beside+res.Took[0], stepResult(res, 0)), max(0, beside))
		res.Took[0], beside = res.Took[0]+h.ColdStart, beside-h.ColdStart
	}
	at := h.Start.Add(max(0, beside/2))
	for i, took := range res.Took {
		if i > 0 {
			s := c[i]
			if c[i-1].Exit() != "" && t.notesFor(s, t.at.Event) != nil {
				t.noteAt(s, afterSteps(c[:i], t.at.Event))
			}
			h.Travel, h.Channel, h.Subscription, h.Dest = flow.InPod, s.Channel, s.Subscription, s.Address
			h.Attempt, h.Spilled, h.Identity = 1, flow.NoSpill, s.Identity()
			if visit != nil {
				h.ColdStart = visit.Called(h, took, stepResult(res, i))
			}
			if h.Start = at; span != nil {
				span = span.Then(h)
			}
		}
		h.Start, h.Took, h.Result, h.Reference = at, took, stepResult(res, i), res.Referred>>i&1 != 0
		h.Result.Attempts = h.Attempt
		rep.r.eng.EndHop(h, span)
		rep.noteSent(h)
		at = at.Add(took)
		rep.spilled = flow.NoSpill
	}
}

// stepResult returns the result of step number i.
func stepResult(r *flow.PodResult, i int) *egress.Result {
	switch {
	case r.Outcome == flow.PodLost:
		return &egress.Result{Err: r.Err}
	case i == r.Ran:
		seen := r.Seen
		return &seen
	case i == r.Ran-1:
		return &egress.Result{Status: http.StatusOK, Reply: r.Event}
	}
	return &egress.Result{Status: http.StatusOK}
}
