package engine

import (
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
)

// Check runs before each leg (stage) of a delivery, such as calling the step. The leg runs only if Ask returns Undecided.
type Check struct {
	Name string
	Ask  Work
}

// Checks run in the order firstChecks, Hooks.Checks, lastChecks. The first outcome other than Undecided wins.
var (
	firstChecks = []Check{
		{"is the step still there?", asWork((*task).checkStep)},
		{"may it go on before its record is stored?", asWork((*task).checkHeadStart)},
		{"is an early attempt still wanted?", asWork((*task).checkRelay)},
	}
	lastChecks = []Check{
		{"is an answer owed to the caller?", asWork((*task).storeOwedAnswer)},
		{"has one of our keys signed it?", asWork((*task).checkKey)},
		{"was its record an event?", asWork((*task).checkReadable)},
		{"is it of a newer version than this process has?", asWork((*task).awaitVersion)},
		{"has an edit left older events of its key elsewhere?", asWork((*task).awaitStrays)},
		{"does an edit hide a call that was cut off?", asWork((*task).checkCutOffCall)},
		{"does an edit hide a reply that was cut off?", asWork((*task).checkCutOffReply)},
		{"does an edit send it elsewhere?", asWork((*task).leaveAfterEdit)},
		{"is the step of another namespace?", asWork((*task).leaveNamespace)},
	}
)

// asWork adapts a method of task to the Work type.
func asWork(method func(*task, *flow.Step) Outcome) Work {
	return func(t Task, s *flow.Step) Outcome { return method(t.t, s) }
}

// do runs the next stage of the delivery, such as calling the step or forwarding its answer, unless one of the checks prevents it.
func (t *task) do(s *flow.Step) Outcome {
	for _, check := range t.r.eng.checks {
		if o := check.Ask(Task{t}, s); o.Verdict != Undecided {
			return o
		}
	}
	switch t.at.Leg {
	case flow.ToStep:
		return t.afterStep(s, t.toStep(s))
	case flow.ToReply:
		return t.toReply(s)
	case flow.ToSpill:
		return t.toSpill(s)
	}
	return t.toDeadLetter(s)
}

// checkStep interrupts the task on shutdown, or if s is nil because the step has left the table. Later checks thus never get a nil s.
func (t *task) checkStep(s *flow.Step) Outcome {
	switch {
	case t.r.work.Err() != nil:
		return EndAs(flow.GivenBack)
	case s != nil:
		return Outcome{}
	case t.at.uid == t.in.trigger && !t.r.hasLeftTable():
		return EndAs(flow.Completed) // only this Trigger was deleted: skip it, so that the Broker's record can still be acked
	case t.at.uid == t.r.uid, t.at.uid == t.in.trigger:
		return EndAs(flow.GivenBack) // leave the record unacked: the code that removes the subscription keeps or deletes it
	}
	return Outcome{Verdict: StepGone}
}

func (t *task) checkHeadStart(s *flow.Step) Outcome {
	if t.in.ahead != nil && !t.at.mayGoAhead(s) {
		return waitFor(action{}) // the task started before its record was stored, and must now wait for that write
	}
	return Outcome{}
}

func (t *task) checkRelay(s *flow.Step) Outcome {
	if t.sender.relay.leadsTo(s, &t.at) {
		return Outcome{}
	}
	if t.sender.relay.abort(&t.out.stored); t.at.needsPassedData() {
		return Outcome{Verdict: InputNotKept}
	}
	return Outcome{}
}

func (t *task) storeOwedAnswer(*flow.Step) Outcome {
	if t.caller.owed != nil && t.in.ahead == nil {
		t.caller.storeEarly()
	}
	return Outcome{}
}

func (t *task) checkKey(*flow.Step) Outcome {
	if err := OtherKey(t.at.Event); err != nil && t.at.Leg != flow.ToDeadLetter {
		return RefusedAt("", 0, err)
	}
	return Outcome{}
}

// OtherKey returns an error if the Context or the payload of e was signed with a key that this process does not have.
func OtherKey(e *event.Event) error {
	if flow.ContextIn(e).Unverified != nil {
		return flow.ErrOtherKey
	}
	return payload.OtherKey(e.Payload)
}
