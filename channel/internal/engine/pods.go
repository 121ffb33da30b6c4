package engine

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
)

// Pods runs steps that share a pod one after the other, in one exchange with that pod. If it finds
// no pod for a chain, the engine delivers as if there were no pods. Its methods may be called from
// any goroutine.
type Pods interface {
	// Run offers the first r.Most steps of a chain to a pod. It returns when
	// the pod has answered, was given up, or ctx has ended. r is the
	// caller's, and not kept.
	Run(ctx context.Context, r *PodRun) PodResult
}

// PodPlanner may be implemented by Pods. Without it, no step reads an answer while that comes.
type PodPlanner interface {
	// Holds reports whether Run may find a pod for the beginning of a chain. attemptTimeout is as in PodRun.
	Holds(c *flow.Chain, attemptTimeout time.Duration) bool
}

// PodRun is an event, and the steps that wait for it.
type PodRun struct {
	Chain *flow.Chain
	// Most is how many of the chain's steps may be run: 1 or more.
	Most  int
	Event *event.Event // enters the first step
	// Traced: the event's trace context belongs to the first step's hop; later hops in the pod use Trace.Next.
	Traced bool
	// Scope is that of the event's flow.Run: each step's Idempotency-Key is made of it.
	Scope string
	// Key: events with the same key go to the same pod, where the routing policy does that.
	Key string
	// Budget is a time, and not bytes: how much work may be put at risk. When that time has passed,
	// not counting the time in which large data moves, no further step is begun.
	Budget time.Duration
	// AttemptTimeout applies to steps whose policy has no timeout.
	AttemptTimeout time.Duration
	// Room is the largest record that an event may become between two steps, in bytes: a larger event
	// could not be stored. 0: any size.
	Room int
	// ReplyOwner is the channel for whose record a large answer is stored, unless it may be in
	// ReplyMemory: both are as in egress.Request.
	ReplyOwner  string
	ReplyMemory egress.ReplyMemory
	// Carry names the attributes that each answer inherits from the event that its step got, as in Channel.
	Carry string
	// WantsAnswer: the last step's answer is needed even if that step has no reply.
	WantsAnswer bool
	// Spilled is the pod that gave the event back since it is busy, or "". Another pod is wanted,
	// even if only for one step.
	Spilled string
}

// PodOutcome is how a PodRun ended.
type PodOutcome uint8

// The outcomes.
const (
	// NotRun: no step was begun, and none is to blame.
	NotRun PodOutcome = iota
	// PodCompleted: PodResult.Ran steps answered, the last with Event, or
	// with none; then the chain is at its end.
	PodCompleted
	// PodSpilled: the pod gave Event back, which enters the step number
	// PodResult.Ran. If that is the first, it failed.
	PodSpilled
	// PodLost: there is no answer, or not all of one. Some steps may have run.
	PodLost
)

// PodResult is a pod's answer.
type PodResult struct {
	Outcome PodOutcome
	Pod     string
	// Ran steps answered, from the first on.
	Ran int
	// Order lists the steps that ran, if the Chain has Followers; and after them the step that Event
	// enters, if it was given back.
	Order []*flow.Subscription
	// Event is the answer of the last step that ran, or nil. A spill before the first step has none.
	Event *event.Event
	// Discarded is as in egress.Result, for the last step that ran.
	Discarded bool
	// Entered is the event that entered the last step that ran. It must be there where that step's
	// answer leaves for an address outside and there is a dead letter sink, and may be nil elsewhere.
	Entered *event.Event
	// Took is the time of each step that ran, and of the step that failed.
	Took []time.Duration
	// Moved is how long large data was on its way, to the pod, within it, and back.
	Moved time.Duration
	// Reason is why the event was given back.
	Reason flow.SpillReason
	// Seen is the result of the step that failed. It is set if Reason.Failed.
	Seen egress.Result
	// Err is why there is no answer: PodLost.
	Err error
}

// How a task runs steps in a pod, and handles the answer:
//
//	runInPod: offer: how many steps may run there --> Pods.Run
//	                                                    |-- PodCompleted --> the last answer goes on
//	                                                    |-- PodSpilled ----> the next step, elsewhere
//	                                                    '-- PodLost -------> the steps again, in no pod

// offer returns how many steps of s's chain may run in a pod from here. It excludes a step that
// must not run twice, as a pod that does not answer leaves open which steps have run. It also
// excludes a step with a shadow, as a pod does not report that step's input.
func (ch *chainState) offer(s *flow.Step, wantsAnswer bool) int {
	c := s.Chain
	if ch.stepwise || ch.r.eng.Pods == nil {
		return 0
	}
	n := 1
	if ch.r.fetch.Err() != nil || ch.riskLeft() <= 0 {
		return n // the next hop is to be stored
	}
	if len(c.Followers) > 0 {
		if slices.ContainsFunc(ch.Ran, c.Follows) {
			return n // no step is run twice in a chain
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

// riskLeft returns how much longer the chain may run before its event has to be stored: the work
// that a crash may cost. To move data is not work: storing it would move it as well.
func (ch *chainState) riskLeft() time.Duration {
	return ch.r.eng.CheckpointAfter() - time.Since(ch.Started)
}

// runInPod offers s, and the steps that may follow it, to the pods.
func (t *task) runInPod(s *flow.Step) PodResult {
	n := t.chain.offer(s, wantsAnswer(t.at.Event))
	if n == 0 {
		return PodResult{}
	}
	eng := t.r.eng
	h := t.hops.call(s, flow.ToStep, s.Address, t.at.Event)
	if t.at.pod != "" {
		h.Travel = flow.ShortCircuited // from one pod to another
	}
	var err error
	if h.Event, err = eng.Claims.WithOriginLink(t.r.work, s.Channel, h.Event); err != nil {
		return PodResult{} // the call by address fails in the same way, and waits for the store
	}
	span := eng.BeginHop(h)
	last := s.Chain.Step(min(n, len(s.Chain.Steps)) - 1)
	run := PodRun{
		Chain: s.Chain, Most: n, Event: h.Event, Traced: span != nil, Key: t.in.rec.Key, Budget: t.chain.riskLeft(),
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
	if res.Outcome == NotRun {
		return PodResult{}
	}
	// A step may answer with a reference that it was given when it was called by its address.
	if res.Event, err = eng.Claims.Returned(t.r.work, res.Event, payload.Handed{Event: h.Event, Owner: run.ReplyOwner}); err != nil {
		res.Outcome, res.Err = PodLost, err
	}
	if res.Event == nil {
		t.sender.replies.Failed()
	}
	res.Event, res.Entered = t.at.fromPod(s, res.Event), t.at.fromPod(s, res.Entered)
	t.observe(s.Chain.Ran(res.Order), h, &res, span)
	if res.Outcome == PodSpilled && res.Ran == 0 && !calledStep(res.Reason) {
		return PodResult{}
	}
	return res
}

// wantsAnswer reports whether a caller or an outer flow wants the last step's answer to e.
func wantsAnswer(e *event.Event) bool { return hasCaller(e) || IsNested(e) }

// fromPod returns an event that a pod has sent as the task goes on with it: with the Context of the event that
// entered the pod at s.
func (at *LegState) fromPod(s *flow.Step, e *event.Event) *event.Event {
	if e == nil {
		return nil
	}
	return payload.WithoutOriginLink(s.Channel, e).WithContextOf(at.Event)
}

// backFromPod returns the outcome of a run in a pod that began at s.
func (t *task) backFromPod(s *flow.Step, res *PodResult) Outcome {
	c := s.Chain.Ran(res.Order)
	switch {
	case res.Outcome == PodLost:
		return t.podLost(res)
	case res.Outcome == PodSpilled && res.Ran > 0:
		return t.podSpilled(c, res)
	case res.Outcome == PodSpilled && succeededAnyway(s, res.Seen):
		return unusableAnswer(res.Seen)
	case res.Outcome == PodSpilled:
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

// lastInPod returns the place of the event that entered the last step that a pod ran.
func (at *LegState) lastInPod(c []*flow.Step, res *PodResult, steps flow.Steps) Position {
	return Position{Event: afterSteps(c[:res.Ran-1], cmp.Or(res.Entered, at.Event)), Steps: steps, Travel: flow.InPod, inputUnknown: res.Entered == nil}
}

// afterSteps returns e with the run that it has once a pod has run some steps. The sidecar makes the same scopes.
func afterSteps(ran []*flow.Step, e *event.Event) *event.Event {
	run := flow.RunOf(e)
	for _, s := range ran {
		run = run.After(s)
	}
	return run.On(e)
}

// podSpilled takes back an event from the middle of the chain. If a step failed, the event is
// stored with the failed attempt, and tried again from there.
func (t *task) podSpilled(c []*flow.Step, res *PodResult) Outcome {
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
		t.chain.RepliesLeft++ // the answer has yet to go back to the Broker
	}
	return Outcome{Verdict: AnswerIsBack, Answer: res.Event}.At(last, t.at.lastInPod(c, res, last.Steps()))
}

// calledStep reports whether the step was called and failed, which counts as an attempt.
func calledStep(r flow.SpillReason) bool {
	return r == flow.Failed || r == flow.TimedOut || r == flow.Refused
}

// elsewhere reports whether another pod may run the step at once.
func elsewhere(r flow.SpillReason) bool { return r == flow.Overloaded || r == flow.Away }

// podLost goes on after a process has died, or the way to it was cut. It is not known which steps
// have run, nor how the first would have answered, so no attempt is counted. The steps run again by
// their addresses, until the event is next stored, so that each round gets at least one step further.
func (t *task) podLost(res *PodResult) Outcome {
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

// passed counts the first n steps of a chain as run.
func (ch *chainState) passed(c []*flow.Step, n int) {
	for _, s := range c[:n] {
		ch.Ran = append(ch.Ran, s.UID)
		if c[0].ReplyBroker != nil { // only such a step has Followers
			ch.r.eng.answersBroker(s, ch.RepliesLeft)
			ch.RepliesLeft--
		}
	}
}

// observe tells of each step that a pod called, of which h is the first. The rest of the exchange's
// time is split evenly between the way there and the way back.
func (t *task) observe(c []*flow.Step, h *flow.Hop, res *PodResult, span Span) {
	rep, beside := &t.hops, time.Since(h.Start)
	if res.Outcome == PodLost {
		res.Took = append(res.Took[:0], beside)
	}
	for _, took := range res.Took {
		beside -= took
	}
	at := h.Start.Add(max(0, beside/2))
	h.Pod = res.Pod
	for i, took := range res.Took {
		if i > 0 {
			s := c[i]
			if c[i-1].Exit() != "" && t.notesFor(s, t.at.Event) != nil {
				t.noteAt(s, afterSteps(c[:i], t.at.Event))
			}
			h.Travel, h.Channel, h.Subscription, h.Dest = flow.InPod, s.Channel, s.Subscription, s.Address
			h.Attempt, h.Spilled, h.Identity = 1, flow.NoSpill, s.Identity()
			if h.Start = at; span != nil {
				span = span.Then(h)
			}
		}
		h.Start, h.Took, h.Result = at, took, res.seen(i)
		h.Result.Attempts = h.Attempt
		rep.r.eng.EndHop(h, span)
		rep.noteSent(h)
		at = at.Add(took)
		rep.spilled = flow.NoSpill
	}
}

// seen returns the result of step number i.
func (r *PodResult) seen(i int) *egress.Result {
	switch {
	case r.Outcome == PodLost:
		return &egress.Result{Err: r.Err}
	case i == r.Ran:
		seen := r.Seen
		return &seen
	case i == r.Ran-1:
		return &egress.Result{Status: http.StatusOK, Reply: r.Event}
	}
	return &egress.Result{Status: http.StatusOK}
}
