package engine

import (
	"cmp"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
)

// This file decides what happens to an event next. task.do runs a leg (one stage of delivery, such as calling the step) and
// returns an Outcome, from which task.route picks the next leg. No other file may modify a LegState; internal/testing/archtest
// enforces this.

// LegState is a task's current state: its next leg (a stage such as calling the step or sending the reply) and the inputs for it.
type LegState struct {
	Leg flow.Leg
	uid string // the UID of the current step
	Position
	Reply  *event.Event // the step's answer, for the ToReply leg
	failed *Failure     // the failure, for the ToDeadLetter leg
	Tried  flow.Tried   // the attempts made at the current destination
	Pauses int          // the number of backoffs spent waiting for the backend or a sink

	Detour Detour // work that a subsystem must do before the leg; usually nil

	unrepeatable bool // a step that must not run twice was called, so progress must be saved on shutdown
}

// Position describes an event that is about to enter a step.
type Position struct {
	Event  *event.Event
	Steps  flow.Steps // the flow version under which the event was routed; "" means whichever is current
	pod    string     // the busy pod that returned the event, if any
	Travel flow.Travel
	// inputUnknown means that Event is only a placeholder, and must not be stored. This process lacks the step's real input: either the
	// previous step passed it on inside a shared pod, or its data was not kept.
	inputUnknown bool
}

// route updates the task's state from the outcome o at step s, and returns whether to proceed, wait or end.
func (t *task) route(s *flow.Step, o Outcome) action {
	s, o = t.arrive(s, o)
	t.noteOutcome(s, &o)
	at := &t.at
	midChain := at.Leg == flow.ToStep && at.Travel != flow.Stored
	switch o.Verdict {
	case Undecided, Moved, Delayed:
	case Answered:
		if o.Unusable != nil {
			t.caller.failCaller(s, *o.Unusable) // the event is done, but its caller must learn why there is no answer
			at.Event = flow.WithoutCaller(at.Event)
		}
		return t.afterAnswer(s, o.Answer, o.Earlier)
	case AttemptFailed:
		// The last attempt failed, and the step was removed during the call. Dead-letter the event now, while this task still holds the old
		// table: the new table lacks the step's name and dead letter sink.
		if at.Leg == flow.ToStep && o.Retry.Final && t.isRemovedSince(s) {
			return t.route(s, at.BeforeAttempt(s))
		}
		if midChain { // the event bypassed this step's log; store it there now, for the log's runner to retry
			at.Leg, t.hops.spilled = flow.ToSpill, cmp.Or(t.hops.spilled, o.Retry.reason)
		}
	case Failed:
		at.Reply = cmp.Or(o.Answer, at.Reply)
		return t.afterFailure(s, o.Failure)
	case PayloadLost:
		at.failed = o.Failure
	case MustBeStored:
		at.Leg = flow.ToSpill
	case CannotBeStored: // retry the step from memory, and keep the record unacked meanwhile
		at.Leg, at.Travel = flow.ToStep, flow.Stored
	case AnswerIsBack:
		at.Leg, at.Reply = flow.ToReply, o.Answer
	case StepMoved:
		at.Leg, at.uid, at.Steps = at.legInSideLog(), o.Step.UID, o.Step.Steps()
	case InputNotKept: // start over, and this time keep each step's input
		t.chain.stepwise, t.chain.mayRepeat = true, true
		fallthrough
	case StepGone: // restart the chain from its record, using the current table
		t.begin()
		return action{do: wait, stays: true}
	case ChannelMissing: // wait: the next table, or another process, may have the channel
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
	case LeaseLost: // go back to the state before the lease was taken, and try again
		t.in.releaseLease()
		t.sender.forgetAnswers()
		*at, t.in.checkpoint = *t.beforeLease, checkpoint{}
	case Cancelled:
		if t.r.eng.hooks.Cancellations.Ended(t.r.work, s, at.Event); hasCaller(at.Event) {
			t.caller.notifyCaller(s, CancelledAt(s.StepName()))
		}
		return EndAs(flow.Cancelled).action
	case Dropped:
		lettersEngine{t.r.eng}.Dropped(s, at.Event)
		t.caller.failCaller(s, egress.Result{Err: errDropped})
		return EndAs(flow.Completed).action
	case Acted:
		return o.action
	}
	return action{}
}

// arrive copies the step, event and retry state from o into the task, where o has them. It returns the step and outcome to continue with.
// If the step was called some time ago (o.Earlier), both are adjusted for any flow edits made since.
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
		if at.Leg != flow.ToDeadLetter { // keep a dead letter's flow version, because the new version may lack its step
			at.Steps = cmp.Or(s.Steps(), at.Steps) // save the current list of steps, to find this step again if the flow is reordered
		}
	}
	return s, o
}

// begin starts or restarts the task from the event in its record. It restores any progress saved there, such as earlier attempts.
func (t *task) begin() {
	in, at := &t.in, &t.at
	in.checkpoint = checkpoint{}
	t.sender.forgetAnswers()
	t.chain.Ran, t.chain.RepliesLeft, t.chain.returned, t.hops.spilled = t.chain.ranFirst[:0], in.repliesAtHead, nil, flow.NoSpill
	*at = LegState{Leg: flow.ToStep, uid: in.first(), Position: Position{Event: in.head, Steps: in.steps, Travel: flow.Stored}}
	if in.job != nil {
		at.Detour = in.job.Detour
	}
	if at.Detour != Detour(in.lease) { // release a lease taken along the way, but not the lease that the task was started with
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

// followEdit handles an outcome that arrives long after s was called, such as an answer by callback. The flow may have been edited
// meanwhile, so followEdit finds the step that now corresponds to s. It returns the step and outcome to continue with.
func (t *task) followEdit(s *flow.Step, o Outcome) (*flow.Step, Outcome) {
	way := t.noteVersion(s)
	// Load the flow's old versions, but do not wait if the payload store is down. If the step answered, seekRoute tries again before it
	// routes the answer. If the step failed, we can do without them.
	t.recallVersions(s, way)
	if o.Verdict == Answered && o.Answer != nil && t.isAffectedByEdit(s, true) {
		return s, o // change nothing here, because afterAnswer reroutes this answer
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
	if now = t.hold(); now == nil { // pin the current table, and check that it still has the step
		return s, Outcome{Verdict: StepGone}
	}
	if now.Steps() != t.at.Steps { // the flow has been edited again
		return t.followEdit(now, o)
	}
	switch next, handsOver := now.HandsOver(); {
	case !handsOver || o.Answer == nil:
	case next == nil: // no step follows; drop the answer so that it is not sent back into the inner flow as a reply
		o.Answer = nil
	default: // the step now replies into the inner flow that gave this answer, so pass the answer straight to the next step
		t.at = LegState{Leg: flow.ToStep, uid: next.UID, Position: Position{Event: Inherit(now, t.at.Event, o.Answer), Steps: next.Steps(), Travel: flow.ShortCircuited}}
		return next, Outcome{Verdict: MustBeStored}
	}
	return now, o
}

// afterAnswer routes the answer of s, which may be nil, to a join, an outer flow, a waiting sender or the reply address. Pass earlier=true
// if s was called some time ago, because the flow may have been edited since.
func (t *task) afterAnswer(s *flow.Step, answer *event.Event, earlier bool) action {
	at := &t.at
	if t.chain.Ran, at.Event = append(t.chain.Ran, s.UID), t.r.eng.hooks.Links.CloseLink(t.r.work, s, t.at.Event); !earlier {
		at.Steps = s.Steps()
	}
	if answer != nil && t.isAffectedByEdit(s, earlier) {
		return t.seekRoute(s, answer)
	}
	if answer != nil {
		answer = Inherit(s, at.Event, answer)
	}
	if s.Kind != flow.CallsURL || s.AnswersWithin > 0 {
		t.r.eng.trapsOfAnswer(s, answer)
	}
	t.trapsOfOrder(s, answer)
	if o := t.r.eng.hooks.Branches.Answered(s, at.Event, answer); o.Verdict != Undecided {
		return t.route(s, o)
	}
	switch endsFlow := answer == nil || s.Last(); {
	case endsFlow && IsNested(at.Event) && (answer == nil || s.Reply == nil):
		return t.route(s, t.returnFrom(s, answer))
	case endsFlow && IsNested(at.Event): // send the inner flow's own reply first; task.toReply then returns to the outer flow
		return at.toReply(s, answer)
	case endsFlow && hasCaller(at.Event):
		answer = t.caller.answerCaller(s, answer)
		at.Event = flow.WithoutCaller(at.Event) // forget the caller, so that a failed reply cannot overwrite the caller's answer
	}
	if answer == nil || s.Reply == nil {
		return EndAs(flow.Completed).action
	}
	return t.handOn(s, answer)
}

// seekRoute decides where the answer of s goes after a flow edit. It uses both the event's flow version and the newest table.
func (t *task) seekRoute(s *flow.Step, answer *event.Event) action {
	at := &t.at
	t.noteVersion(s)
	if names := s.Channel.Carried(); names != "" {
		answer = answer.Inherit(at.Event, names)
	}
	if t.chain.Replay != "" {
		answer = answer.With(event.Attribute{Name: letters.ReplayAttribute, Value: t.chain.Replay})
	}
	at.Leg, at.Reply, at.Tried, at.Pauses = flow.ToReply, flow.PassInside(at.Event, answer), flow.Tried{}, 0
	t.holders.Release()
	if t.hold(); t.in.ahead != nil || t.sender.relay.early != nil || !t.recallVersions(s, flow.WayOf(at.Event)) {
		return action{} // too early to reroute: the checks in task.do will wait or clean up first, and then reroute
	}
	return t.route(s, t.followVersion(s))
}

// handOn passes an answer to the next step in memory, if that is allowed. If not, the answer is sent to the reply destination of s.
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
	if n == nil || !t.sender.relay.began(n) && !t.r.mayPassNow(n, answer, t.chain.Ran, time.Since(t.chain.Started)) || !t.keepsOrderTo(s, n, answer) {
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

// successor returns the next step if the answer of s may be passed to it without being stored first, or nil if not. If the answer goes to
// a Broker, pass the matching Triggers as "wanted".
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

// afterFailure turns the input of s into a dead letter. It first reports the failure to whoever waits for the result. That is the join if
// the event is in one of a join's branches, and otherwise the event's sender.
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

// setEvent replaces the current event with e, which must differ from it only in its Context.
func (t *task) setEvent(e *event.Event) { t.at.Event = e }

// keepBranchNumber is called when an edit of a Parallel moves the event to a branch with another number. It saves the original branch
// number in the event.
func (t *task) keepBranchNumber(s *flow.Step) {
	way := flow.WayOf(t.at.Event).Leaving(s)
	if t.at.Event = way.On(t.at.Event); s.Part.Filter {
		t.at.Reply = way.On(t.at.Reply) // a filter's answer continues in the same branch, so it needs the number too
	}
}

// pause returns a wait with exponential backoff, for work that is retried forever. Pass true to keep the event in memory meanwhile.
func (at *LegState) pause(stays bool) action {
	at.Pauses++
	return action{do: wait, wait: StuckPause(at.Pauses, maxStuckPause), stuck: true, stays: stays}
}

// legInSideLog returns the stage at which delivery resumes after the event has waited in a side log. That is the current stage, except for
// ToSpill (store the event, then call the step). The event is already stored by then, so only the call remains.
func (at *LegState) legInSideLog() flow.Leg {
	if at.Leg == flow.ToSpill {
		return flow.ToStep
	}
	return at.Leg
}
