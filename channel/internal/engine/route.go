package engine

import (
	"cmp"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
)

// This file decides what an event does next, and no other file writes a LegState (internal/testing/archtest checks that).
// task.do does the work of a leg and returns an outcome; route turns that into the next leg.

// LegState is where a task stands: the next leg, and that leg's inputs.
type LegState struct {
	Leg flow.Leg
	uid string // the step concerned
	Position
	Reply  *event.Event // the step's answer; ToReply
	failed *Failure     // ToDeadLetter
	Tried  flow.Tried   // on this leg
	Pauses int          // made while waiting for the backend or a sink

	Detour Detour // a subsystem has work to do before the leg; nil for nearly all

	unrepeatable bool // a step that must not run twice was called: a stop must not forget that
}

// Position is an event before its step.
type Position struct {
	Event  *event.Event
	Steps  flow.Steps // the flow's steps when the event set out; "": it is for the step, whichever that is now
	pod    string     // that gave the event back since it is busy
	Travel flow.Travel
	// inputUnknown: only a pod saw the step's input, or its data was not kept. event must not be stored.
	inputUnknown bool
}

// route sets the leg that follows an outcome at s.
func (t *task) route(s *flow.Step, o Outcome) action {
	s, o = t.arrive(s, o)
	t.noteOutcome(s, &o)
	at := &t.at
	midChain := at.Leg == flow.ToStep && at.Travel != flow.Stored
	switch o.Verdict {
	case Undecided, Moved, Delayed:
	case Answered:
		if o.Unusable != nil {
			t.caller.failCaller(s, *o.Unusable) // the event is done, but its caller has to hear why there is no answer
			at.Event = flow.WithoutCaller(at.Event)
		}
		return t.afterAnswer(s, o.Answer, o.Earlier)
	case AttemptFailed:
		if at.Leg == flow.ToStep && o.Retry.Final && t.isRemovedSince(s) { // only this table still has the name and the sink of s
			return t.route(s, at.BeforeAttempt(s))
		}
		if midChain { // only the first step of a chain is retried by this task
			at.Leg, t.hops.spilled = flow.ToSpill, cmp.Or(t.hops.spilled, o.Retry.reason)
		}
	case Failed:
		at.Reply = cmp.Or(o.Answer, at.Reply)
		return t.afterFailure(s, o.Failure)
	case PayloadLost:
		at.failed = o.Failure
	case MustBeStored:
		at.Leg = flow.ToSpill
	case CannotBeStored: // the step is tried again from here, and the record waits for that
		at.Leg, at.Travel = flow.ToStep, flow.Stored
	case AnswerIsBack:
		at.Leg, at.Reply = flow.ToReply, o.Answer
	case StepMoved:
		at.Leg, at.uid, at.Steps = at.legInSideLog(), o.Step.UID, o.Step.Steps()
	case InputNotKept: // the chain runs again, and keeps the input of each step
		t.chain.stepwise, t.chain.mayRepeat = true, true
		fallthrough
	case StepGone: // the record is still in its log, and runs again by the current table
		t.begin()
		return action{do: wait, stays: true}
	case ChannelMissing: // the task keeps its event: the next table, or another process, may have a place for it
		return at.pause(false)
	case StoreAway:
		if !midChain {
			return at.pause(false)
		}
		at.Leg = flow.ToSpill
	case OthersAway, BackendAway:
		return at.pause(o.Verdict == BackendAway)
	case MustDetour:
		at.Detour, at.Pauses = o.Detour, 0
	case DetourDone:
		at.Detour = nil
	case LeaseTaken:
		t.in.lease, t.beforeLease = o.Detour.(Lease), new(*at)
		at.Detour, at.uid = o.Detour, o.Detour.Host()
	case LeaseLost: // the task repeats the detour on which it took the lease
		t.in.releaseLease()
		t.sender.forgetAnswers()
		*at, t.in.checkpoint = *t.beforeLease, checkpoint{}
	case Cancelled:
		if t.r.eng.hooks.Cancellations.Ended(t.r.work, s, at.Event); hasCaller(at.Event) {
			t.caller.tellCaller(s, CancelledAt(s.StepName()))
		}
		return EndAs(flow.Cancelled).action
	case Dropped:
		t.caller.failCaller(s, egress.Result{Err: errDropped})
		return EndAs(flow.Completed).action
	case Acted:
		return o.action
	}
	return action{}
}

// arrive puts the task where an outcome says that its event is now, with the attempts made there. It returns that step, and
// the outcome as it is for that step.
func (t *task) arrive(s *flow.Step, o Outcome) (*flow.Step, Outcome) {
	at := &t.at
	if o.Position.Event != nil {
		s, *at = o.Step, LegState{Leg: flow.ToStep, uid: o.Step.UID, Position: o.Position}
	}
	if o.Earlier {
		s, o = t.followEdit(s, o)
	}
	if at.unrepeatable = at.unrepeatable || o.Unrepeatable; o.Retry != nil {
		at.Tried, at.Pauses = o.Retry.Tried, o.Retry.Pauses
		if at.Leg != flow.ToDeadLetter { // a dead letter may be that of a removed step
			at.Steps = cmp.Or(s.Steps(), at.Steps) // from now on the event follows s through edits
		}
	}
	return s, o
}

// begin puts the task at the head of its chain, or where its event has waited.
func (t *task) begin() {
	in, at := &t.in, &t.at
	in.checkpoint = checkpoint{}
	t.sender.forgetAnswers()
	t.chain.Ran, t.chain.RepliesLeft, t.chain.returned, t.hops.spilled = t.chain.ranFirst[:0], in.repliesAtHead, nil, flow.NoSpill
	*at = LegState{Leg: flow.ToStep, uid: in.first(), Position: Position{Event: in.head, Steps: in.steps, Travel: flow.Stored}}
	if in.job != nil {
		at.Detour = in.job.Detour
	}
	if at.Detour != Detour(in.lease) { // a task that was started for its lease keeps it
		in.releaseLease()
	}
	p := in.progress
	if p == nil {
		return
	}
	at.Leg, at.Tried, at.Pauses = p.Leg, p.Tried, p.Pauses
	if t.early {
		at.Tried.NotBefore, t.early = time.Time{}, false
	}
	switch p.Leg {
	case flow.ToReply:
		at.Reply = in.answer
	case flow.ToDeadLetter:
		at.failed = &Failure{letter: in.head}
		at.failed.Dest, at.failed.Result = egress.FailureOf(in.head)
	}
}

// followEdit returns the step that an earlier outcome at s belongs to now, and the outcome there.
func (t *task) followEdit(s *flow.Step, o Outcome) (*flow.Step, Outcome) {
	way := t.noteVersion(s)
	t.recallVersions(s, way) // if the payload store is away, an answer waits for it on its next leg; a failure need not
	if o.Verdict == Answered && o.Answer != nil && t.meetsEdit(s, true) {
		return s, o // afterAnswer sends it on by the event's way
	}
	now, err := s.StepFor(t.at.Steps, way)
	if err != nil {
		now, o = t.atRemovedStep(s, o)
	}
	switch {
	case err != nil && now == nil:
		return s, o
	case now == nil:
		return s, EndAs(flow.Completed)
	}
	t.at.uid, t.at.Steps = now.UID, now.Steps()
	t.holders.Release()
	if now = t.hold(); now == nil { // pin the new step against deletion
		return s, Outcome{Verdict: StepGone}
	}
	if now.Steps() != t.at.Steps { // the table that is held now has yet another edit
		return t.followEdit(now, o)
	}
	switch next, handsOver := now.HandsOver(); {
	case !handsOver || o.Answer == nil:
	case next == nil: // the table no longer has the flow's reply, and the inner flow must not get its own answer
		o.Answer = nil
	default: // the step waited for its flow when the event set out, so the answer goes on
		t.at = LegState{Leg: flow.ToStep, uid: next.UID, Position: Position{Event: Inherit(now, t.at.Event, o.Answer), Steps: next.Steps(), Travel: flow.ShortCircuited}}
		return next, Outcome{Verdict: MustBeStored}
	}
	return now, o
}

// afterAnswer sends the answer of s, which may be nil, to its join, its outer flow, its caller or its reply.
// earlier is as in outcome.
func (t *task) afterAnswer(s *flow.Step, answer *event.Event, earlier bool) action {
	at := &t.at
	if t.chain.Ran, at.Event = append(t.chain.Ran, s.UID), t.r.eng.hooks.Links.CloseLink(t.r.work, s, t.at.Event); !earlier {
		at.Steps = s.Steps()
	}
	if answer != nil && t.meetsEdit(s, earlier) {
		return t.seekRoute(s, answer)
	}
	if answer != nil {
		answer = Inherit(s, at.Event, answer)
	}
	if s.Kind != flow.CallsURL || s.AnswersWithin > 0 {
		t.r.eng.trapsOfAnswer(s, answer)
	}
	if o := t.r.eng.hooks.Branches.Answered(s, at.Event, answer); o.Verdict != Undecided {
		return t.route(s, o)
	}
	switch endsFlow := answer == nil || s.Last(); {
	case endsFlow && IsNested(at.Event) && (answer == nil || s.Reply == nil):
		return t.route(s, t.returnFrom(s, answer))
	case endsFlow && IsNested(at.Event): // it returns after its own reply: see toReply
		return at.toReply(s, answer)
	case endsFlow && hasCaller(at.Event):
		answer = t.caller.answerCaller(s, answer)
		at.Event = flow.WithoutCaller(at.Event) // trouble with the flow's reply does not change the answer
	}
	if answer == nil || s.Reply == nil {
		return EndAs(flow.Completed).action
	}
	return t.handOn(s, answer)
}

// seekRoute sends the answer of s on by the event's way, in the newest table.
func (t *task) seekRoute(s *flow.Step, answer *event.Event) action {
	at := &t.at
	t.noteVersion(s)
	if s.Channel.Carry != "" {
		answer = answer.Inherit(at.Event, s.Channel.Carry)
	}
	if t.chain.Replay != "" {
		answer = answer.With(event.Attribute{Name: letters.ReplayAttribute, Value: t.chain.Replay})
	}
	at.Leg, at.Reply, at.Tried, at.Pauses = flow.ToReply, flow.PassInside(at.Event, answer), flow.Tried{}, 0
	t.holders.Release()
	if t.hold(); t.in.ahead != nil || t.sender.relay.early != nil || !t.recallVersions(s, flow.WayOf(at.Event)) {
		return action{} // the checks of the next leg deal with these cases
	}
	return t.route(s, t.followVersion(s))
}

// handOn sends an answer to the next step if it may skip the store, else to the reply.
func (t *task) handOn(s *flow.Step, answer *event.Event) action {
	eng := t.r.eng
	if t.chain.Replay != "" {
		answer = answer.With(event.Attribute{Name: letters.ReplayAttribute, Value: t.chain.Replay})
	}
	if eng.Entered != nil && s.ReplyChannel != nil {
		eng.Entered(s.ReplyChannel, answer)
	}
	var wanted []*flow.Step
	if s.ReplyBroker != nil {
		if wanted = newest(t.view, s.ReplyBroker).Wanted(answer); len(wanted) == 0 {
			eng.unwanted(s, answer)
			return EndAs(flow.Completed).action
		}
		if eng.answersBroker(s, t.chain.RepliesLeft); t.chain.RepliesLeft <= 1 {
			return t.route(s, RefusedAt(s.ReplyChannel.URL, 0, eng.cycles.refusal(s)))
		}
	}
	n := successor(s, wanted)
	if n == nil || !t.sender.relay.began(n) && !t.r.mayPassNow(n, answer, t.chain.Ran, time.Since(t.chain.Started)) {
		return t.at.toReply(s, answer)
	}
	if s.ReplyBroker != nil {
		t.chain.RepliesLeft--
	}
	t.at = LegState{Leg: flow.ToStep, uid: n.UID, Position: Position{
		Event: answer, Steps: n.Channel.Steps(), Travel: flow.ShortCircuited, inputUnknown: egress.Passed(answer),
	}}
	return action{}
}

// successor returns the step that the dispatcher may hand an answer of s to, as far as the table decides, or nil.
// wanted are the Triggers that want the answer, if it is for a Broker.
func successor(s *flow.Step, wanted []*flow.Step) *flow.Step {
	n, call := s.Next, s.CallNext
	if len(wanted) == 1 {
		n, call = s.MayPassTo(wanted[0], s.ReplyChannel)
	}
	if !call {
		return nil
	}
	return n
}

func (at *LegState) toReply(s *flow.Step, answer *event.Event) action {
	at.Leg, at.Reply, at.Tried, at.Pauses, at.Steps = flow.ToReply, answer, flow.Tried{}, 0, s.Steps()
	return action{}
}

// afterFailure makes a dead letter of the event that entered s. Its join hears of that first, or else its caller.
func (t *task) afterFailure(s *flow.Step, f *Failure) action {
	eng, at := t.r.eng, &t.at
	if at.inputUnknown && (s.DeadLetter != nil || eng.Letters.Keeps(s.Channel)) || egress.Passed(at.Event) {
		return t.route(s, Outcome{Verdict: InputNotKept})
	}
	eng.trapsOfFailure(s, at.Event, f.Result)
	failing := Failing{Event: eng.hooks.Links.CloseFailedLink(t.r.work, s, at.Event), Reply: at.Reply}
	noted := eng.hooks.Branches.Failed(t.view, s, failing, f.Result)
	if at.Event, at.Reply, at.Detour = noted.Event, noted.Reply, noted.Detour; !noted.InBranch {
		t.caller.failCaller(s, f.Result)
	}
	f.Dest = cmp.Or(f.Dest, s.Destination())
	f.letter = deadLetter(at.Event, f)
	at.Leg, at.failed, at.Tried, at.Pauses, t.hops.spilled = flow.ToDeadLetter, f, flow.Tried{}, 0, flow.NoSpill
	return action{}
}

// setEvent replaces the event at hand by the same event with another Context.
func (t *task) setEvent(e *event.Event) { t.at.Event = e }

// keepBranchNumber notes the number of s in the event at hand, which an edit moves to another position of its Parallel.
func (t *task) keepBranchNumber(s *flow.Step) {
	way := flow.WayOf(t.at.Event).Leaving(s)
	if t.at.Event = way.On(t.at.Event); s.Part.Filter {
		t.at.Reply = way.On(t.at.Reply) // a filter's answer stays in its branch
	}
}

// pause waits for as long as it takes. stays is as in action.
func (at *LegState) pause(stays bool) action {
	at.Pauses++
	return action{do: wait, wait: StuckPause(at.Pauses, maxStuckPause), stuck: true, stays: stays}
}

// legInSideLog returns the leg with which the event goes on if it waits in a side log: it is stored then.
func (at *LegState) legInSideLog() flow.Leg {
	if at.Leg == flow.ToSpill {
		return flow.ToStep
	}
	return at.Leg
}
