package channel

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/reason"
)

// The client that has posted an event may want the flow's answer: see package callers. A task tells the caller as
// soon as the answer is known, and stores the answer before it settles its record. So after a crash either the
// answer is stored, or the record comes back.

// Calls returns the requests that wait for the answers of flows; nil if there is no payload store for answers.
func (d *Dispatcher) Calls() *callers.Calls { return d.calls }

// AnswersLost returns how many answers could not be stored for their callers.
func (d *Dispatcher) AnswersLost() uint64 {
	if d.answers == nil {
		return 0
	}
	return d.answers.Lost()
}

// hasCaller reports whether somebody wants the answer to the event at hand.
func (at *legState) hasCaller() bool { return flow.ContextOf(at.event).Caller.ID != "" }

// answerer is the part of a task that answers the event's caller.
type answerer struct {
	r   *runner
	at  *legState
	out *writer

	owed  *callers.Owed // to be stored before the record is settled; nil for nearly all
	tried *callers.Owed // by storeEarly
}

// answerCaller tells the caller of the answer of s, nil for none, if that ends the flow. It returns the answer as
// it goes on.
func (an *answerer) answerCaller(s *flow.Step, reply *event.Event) *event.Event {
	if reply != nil && !s.Last() {
		return reply
	}
	var a callers.Answer
	if reply != nil {
		reply = flow.WithoutCaller(reply)
		if !s.PassesOn() {
			a.Event = reply
			payload.Share(reply) // the caller may read it for longer than any record lasts
			an.out.stored.Publishing(reply.Payload)
		}
	}
	an.tellCaller(s, a)
	an.at.event = flow.WithoutCaller(an.at.event) // trouble with the flow's reply does not change the answer
	return reply
}

// failCaller tells the caller that the event has failed for good at s. The dead letter keeps its
// caller, so the caller finds another answer after a redrive.
func (an *answerer) failCaller(s *flow.Step, res egress.Result) {
	if !an.at.hasCaller() {
		return
	}
	f := &callers.Failure{Step: s.StepName(), Attempts: res.Attempts, Status: res.Status}
	if res.Err != nil {
		f.Reason = reason.Of(res.Status, res.Err.Error(), string(res.Body))
	}
	if res.Status != 0 {
		f.Text = strings.ToValidUTF8(string(res.Body), "")
	}
	an.tellCaller(s, callers.Answer{Failure: f})
}

// unusableAnswer is called when s has succeeded with an answer that is no valid event, and has no reply. The event
// is done, but a caller has to hear why there is no answer.
func (an *answerer) unusableAnswer(s *flow.Step, res egress.Result) {
	an.failCaller(s, res)
	an.at.event = flow.WithoutCaller(an.at.event)
}

func (an *answerer) tellCaller(s *flow.Step, a callers.Answer) {
	calls, caller := an.r.d.calls, flow.ContextOf(an.at.event).Caller
	// A request that cannot read the answer's payload sends its caller to the stored answer.
	if an.owed = nil; calls != nil && (!calls.Hand(caller, a) || caller.Named || a.Event != nil && a.Event.Payload != nil) {
		an.owed = &callers.Owed{Caller: caller, Channel: s.Channel, Answer: a}
	}
}

// storeEarly makes one attempt to store the answer before the flow's reply or a sink is called, which may take long.
func (an *answerer) storeEarly() {
	if an.tried == an.owed {
		return
	}
	if an.tried = an.owed; an.r.d.answers.TryPut(an.r.work, an.owed) {
		an.owed = nil
	}
}

// storeAnswer stores the answer that the task owes for the event e. It returns how the task ends after that.
func (an *answerer) storeAnswer(e *event.Event, ending Ending) Ending {
	first, err := an.r.d.answers.Put(an.r.work, an.owed)
	if err != nil && an.r.work.Err() != nil {
		return GivenBack
	}
	if first {
		an.r.d.Logger.Error("answers of flows cannot be stored for their callers, and are lost; the flows go on",
			"log", an.r.log, "event", e.ID, "source", e.Source, "error", err)
	}
	return ending
}

// A flow can be a step of another one (Subscription.Calls). Nothing waits for it: the event's Context says where to
// go on, so the inner flow retries, pauses and is redriven like any other.
//
//	outer step --> [inner flow's channel] --> ... --> its last step --+--> its own reply, if it has one; and then
//	                                                                  '--> goOn, as the outer step's answer

var errTooDeep = fmt.Errorf("flows are nested more than %d deep: does one call itself?", flow.MaxReturns)

// callFlow stores the event at hand in the flow that s calls.
func (t *task) callFlow(s *flow.Step) action {
	inner, run := t.view.ByLog(s.Calls), flow.ContextOf(t.at.event)
	if run.Returns.Depth() >= flow.MaxReturns {
		return t.refuse(s, inner.URL, 0, errTooDeep)
	}
	carried := new(event.Event).Inherit(t.at.event, s.Channel.Carry).Attributes
	run.Returns = run.Returns.Push(flow.Return{UID: s.UID, Steps: s.Steps(), Carried: carried})
	switch err := t.out.publish(s, ToReply, inner, run.On(t.at.event), repliesLeftHeader(t.chain.repliesLeft)...); {
	case err == nil:
		t.chain.ran = append(t.chain.ran, s.UID)
		return endAs(Replied)
	case errors.Is(err, backend.ErrTooLarge):
		return t.refuse(s, inner.URL, http.StatusRequestEntityTooLarge, err)
	case errors.Is(err, event.ErrPayloadGone):
		return t.refuse(s, inner.URL, 0, err)
	case gone(err):
		return t.restartLater(s)
	case errors.Is(err, errNoRoom):
		return t.at.waitForStore() // which stores the event first if it is in mid-chain
	}
	return t.at.waitForBackend()
}

// isNested reports whether e is in a flow that is a step of another one.
func isNested(e *event.Event) bool { return flow.ContextOf(e).Returns != "" }

// endInnerFlow is called when s has ended a nested flow with an answer, or with nil.
func (t *task) endInnerFlow(s *flow.Step, answer *event.Event) action {
	if answer == nil || s.Reply == nil {
		return t.returnFrom(s, answer)
	}
	t.at.leg, t.at.reply, t.at.tried, t.at.pauses, t.at.steps = ToReply, answer, flow.Tried{}, 0, s.Steps()
	return action{}
}

// replyAndReturn is toReply for the last step of a nested flow. The outer flow goes on once the inner one's own reply
// has the answer.
func (t *task) replyAndReturn(s *flow.Step) action {
	answer := t.at.reply
	t.at.reply = flow.Context{}.On(answer)
	a := t.toReply(s)
	if a.do == end && a.ending != GivenBack {
		return t.returnFrom(s, answer)
	}
	if t.at.reply != nil { // else the chain begins anew
		t.at.reply = answer
	}
	return a
}

// returnFrom goes on at the outer step, with the answer of the inner flow's last step s.
func (t *task) returnFrom(s *flow.Step, answer *event.Event) action {
	run := flow.ContextOf(t.at.event)
	to, rest := run.Returns.Pop()
	outer := t.view.Step(to.UID)
	if outer == nil {
		return t.fail(s, s.Channel.URL, egress.Result{Err: fmt.Errorf("%w: the one that has called this flow", flow.ErrStepRemoved)})
	}
	run.Returns = rest
	// The event that entered the outer step is not stored anywhere: the inner flow's last event stands in.
	last := t.at.event
	if answer != nil {
		last = answer
	}
	t.at = legState{leg: ToStep, uid: to.UID, steps: to.Steps, travel: t.at.travel, event: run.On(last.With(to.Carried...))}
	return t.goOnAs(outer, answer)
}

// outerBranchFailed is branchFailed for the outer steps of a nested flow, the innermost first.
func (at *legState) outerBranchFailed(v *View, res egress.Result) bool {
	for rest := flow.ContextOf(at.event).Returns; rest != ""; {
		var to flow.Return
		to, rest = rest.Pop()
		if outer := v.Step(to.UID); outer != nil && at.branchFailed(outer, res) {
			if p := at.part; p != nil {
				run := flow.ContextOf(p.event)
				run.Returns = rest
				p.event = run.On(p.event.With(to.Carried...))
			}
			return true
		}
	}
	return false
}
