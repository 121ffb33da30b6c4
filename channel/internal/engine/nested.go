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

// A flow can be a step of another one (Subscription.Calls). Nothing waits for it: the event's Context says where to
// go on, so the inner flow retries, pauses and is redriven like any other.
//
//	outer step --> [inner flow's channel] --> ... --> its last step --+--> its own reply, if it has one; and then
//	                                                                  '--> on, as the outer step's answer

var errTooDeep = fmt.Errorf("flows are nested more than %d deep: does one call itself?", flow.MaxReturns)

// callFlow stores the event at hand in the flow that s calls.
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

// IsNested reports whether e is in a flow that is a step of another one.
func IsNested(e *event.Event) bool { return flow.ContextIn(e).Returns != "" }

// returnWindow is how long a call is remembered whose flow, in another namespace, has returned. That flow's author can
// copy its events, and must not make the outer flow go on more than once.
const returnWindow = 7 * 24 * time.Hour

// returnFrom makes the answer of the inner flow's last step s that of the outer step.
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
	// The event that entered the outer step is not stored anywhere: the inner flow's last event stands in.
	entered := run.On(cmp.Or(answer, t.at.Event).With(to.Carried...))
	return Outcome{Verdict: Answered, Answer: answer, Earlier: true}.At(outer, Position{Event: entered, Steps: steps, Travel: t.at.Travel})
}

// ErrCannotReturn says that an inner flow has ended while its outer step is away.
var ErrCannotReturn = fmt.Errorf("%w: the one that has called this flow", flow.ErrStepRemoved)

// withoutOuterStep is the failure of a flow that cannot return. The dead letter has the answer of s, or says that there
// was none, so that a redrive does not call s again.
func (t *task) withoutOuterStep(s *flow.Step, answer *event.Event) Outcome {
	o := FailedAt(s.Channel.URL, egress.Result{Err: ErrCannotReturn})
	if o.Answer = answer; answer == nil {
		run := flow.ContextOf(t.at.Event)
		run.Returning = true
		t.setEvent(run.On(t.at.Event))
	}
	return o
}

// isForeign reports whether s is in another namespace than the runner. Nothing that may take long is done for such a step
// here: it would hold the window and budget of a namespace that has no say in it.
func (r *runner) isForeign(s *flow.Step) bool { return s.Channel.Namespace != r.namespace }

// leaveNamespace is undecided unless the leg of a foreign step would make a request. Then that step's own runner has to.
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
	return Outcome{} // the backend has no side logs
}
