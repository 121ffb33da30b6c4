package engine

import (
	"cmp"
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// A flow can be a step of another flow (Subscription.Calls). No task waits for the inner flow: the event's Context holds the
// return address. The inner flow is therefore retried, paused and redriven like any other.
//
//	outer step --> inner flow's channel --> ... --> last inner step --+--> 1. its answer goes to the inner flow's reply address, if any
//	                                                                  '--> 2. the outer flow continues with that answer

var errTooDeep = fmt.Errorf("flows are nested more than %d deep: does one call itself?", flow.MaxReturns)

// callFlow publishes the current event to the inner flow that s calls.
func (t *task) callFlow(s *flow.Step) Outcome {
	inner, run := t.view.ByLog(s.Calls), t.r.eng.hooks.Branches.TakenBy(s, t.at.Event)
	if run.Returns.Depth() >= flow.MaxReturns {
		return RefusedAt(inner.URL, 0, errTooDeep)
	}
	carried := carriedPast(t.view, s, t.at.Event)
	run.Returns = run.Returns.Push(flow.Return{
		UID: s.UID, Steps: s.Steps(), Namespace: s.Namespace, Flow: s.Part.Flow, Number: s.Part.Number, Carried: carried,
		Scope: run.Run.Scope, Way: run.Run.Way, Call: scope.Of(t.in.dedup(s, flow.ToReply, nil)),
	})
	run.Run = run.Run.Within(s.IdentityFor(run.Run.Way))
	err := t.out.publish(s, flow.ToReply, inner, run.On(t.at.Event), repliesLeftHeader(t.chain.RepliesLeft)...)
	if err == nil {
		t.chain.Ran = append(t.chain.Ran, s.UID)
	}
	return t.published(inner, err)
}

// IsNested reports whether e is in a flow that is a step of another flow.
func IsNested(e *event.Event) bool { return flow.ContextIn(e).Returns != "" }

// returnWindow is how long we remember that a nested flow in another namespace has returned. Repeated returns are discarded, so that the
// nested flow's author cannot resume the outer flow twice by duplicating an event.
const returnWindow = 7 * 24 * time.Hour

// returnFrom returns from a nested flow: the answer of its last step s becomes the answer of the outer step.
func (t *task) returnFrom(s *flow.Step, answer *event.Event) Outcome {
	to, run := flow.ContextOf(t.at.Event).Return()
	outer, steps := t.view.StepOf(to)
	if outer == nil {
		return t.withoutOuterStep(s, answer)
	}
	if t.r.isForeign(outer) && to.Call != "" {
		t.chain.returned = &Reservation{
			Namespace: outer.Channel.Namespace, Name: to.Call, Entry: scope.Of(t.in.view().Position()...), At: time.Now(), Window: returnWindow,
		}
	}
	// We continue as if the outer step had just answered. That requires the step's input event, which was not saved, so the nested flow's
	// last event stands in for it.
	entered := run.On(cmp.Or(answer, t.at.Event).With(to.Carried...))
	return Outcome{Verdict: Answered, Answer: answer, Earlier: true}.At(outer, Position{Event: entered, Steps: steps, Travel: t.at.Travel})
}

// ErrCannotReturn means that a nested flow has finished, but the step that called it no longer exists.
var ErrCannotReturn = fmt.Errorf("%w: the one that has called this flow", flow.ErrStepRemoved)

// withoutOuterStep fails the event when a nested flow has finished at s, but the step that called the flow no longer exists. The dead
// letter keeps the result of s, so that a redrive does not call s again.
func (t *task) withoutOuterStep(s *flow.Step, answer *event.Event) Outcome {
	o := FailedAt(s.Channel.URL, egress.Result{Err: ErrCannotReturn})
	if o.Answer = answer; answer == nil {
		run := flow.ContextOf(t.at.Event)
		run.Returning = true
		t.setEvent(run.On(t.at.Event))
	}
	return o
}

// isForeign reports whether s belongs to a different namespace than the runner. The runner must leave slow work for such a step to the
// step's own runner, or one namespace could use up another's in-flight slots and memory.
func (r *runner) isForeign(s *flow.Step) bool { return s.Channel.Namespace != r.namespace }

// leaveNamespace keeps one namespace's slow requests from tying up another's runner. If step s is in another namespace and must send a
// reply or dead letter over HTTP, it hands the event to that step's own runner. It returns Undecided if this task should carry on.
func (t *task) leaveNamespace(s *flow.Step) Outcome {
	switch {
	case !t.r.isForeign(s):
		return Outcome{}
	case t.at.Leg == flow.ToReply && s.Reply != nil && s.Reply.Channel == "":
	case t.at.Leg == flow.ToDeadLetter && s.DeadLetter != nil && s.DeadLetter.Channel == "":
	default:
		return Outcome{}
	}
	if o := t.moveTo(s); o.Verdict != StepMoved {
		return o
	}
	return Outcome{} // the event cannot be handed over without side logs, so send the request from this task
}
