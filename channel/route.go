package channel

import (
	"cmp"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// This file decides what an event does next, and no other file writes a legState (internal/testing/archtest checks that).
// task.do does the work of a leg and returns an outcome; route turns that into the next leg.

// legState is where a task stands: the next leg, and that leg's inputs.
type legState struct {
	leg Leg
	uid string // the step concerned
	place
	reply  *event.Event // the step's answer; ToReply
	failed *failure     // ToDeadLetter
	tried  flow.Tried   // on this leg
	pauses int          // made while waiting for the backend or a sink

	part    *pendingPart // is handed to its join before the leg
	joining bool         // the joined event of the task's wait is to be made, in place of the leg

	unrepeatable bool // a step that must not run twice was called: a stop must not forget that
}

// place is an event before its step.
type place struct {
	event  *event.Event
	steps  flow.Steps // the flow's steps when the event set out; "": it is for the step, whichever that is now
	pod    string     // that gave the event back since it is busy
	travel Travel
	// inputUnknown: only a pod saw the step's input, or its data was not kept. event must not be stored.
	inputUnknown bool
}

// route sets the leg that follows an outcome at s.
func (t *task) route(s *flow.Step, o outcome) action {
	at := &t.at
	if o.place.event != nil {
		s, *at = o.step, legState{leg: ToStep, uid: o.step.UID, place: o.place}
	}
	if o.verdict == cancelled {
		return t.endCancelled(s)
	}
	if o.place.event != nil && o.verdict != dropped && isUnverified(at.event) { // a wait has ended, and nothing says where its event belongs
		o = t.withOtherKey(s, o.answer)
	}
	if o.earlier {
		s, o = t.followEdit(s, o)
	}
	if o.unusable != nil {
		t.caller.failCaller(s, *o.unusable) // the event is done, but its caller has to hear why there is no answer
		at.event = flow.WithoutCaller(at.event)
	}
	if at.unrepeatable = at.unrepeatable || o.unrepeatable; o.retry != nil {
		at.tried, at.pauses = o.retry.tried, o.retry.pauses
		if at.leg != ToDeadLetter { // which may be that of a removed step
			at.steps = cmp.Or(s.Steps(), at.steps) // from now on the event is for s, wherever that goes
		}
	}
	midChain := at.leg == ToStep && at.travel != Stored
	switch o.verdict {
	case undecided, delayed:
	case answered:
		return t.afterAnswer(s, o.answer, o.earlier)
	case attemptFailed:
		if midChain { // only the first step of a chain is retried by this task
			at.leg, t.hops.spilled = ToSpill, cmp.Or(t.hops.spilled, o.retry.reason)
		}
	case failed:
		at.reply = cmp.Or(o.answer, at.reply)
		return t.afterFailure(s, o.failure)
	case payloadLost:
		at.failed = o.failure
	case mustBeStored:
		at.leg = ToSpill
	case cannotBeStored: // the step is tried again from here, and the record waits for that
		at.leg, at.travel = ToStep, Stored
	case answerIsBack:
		at.leg, at.reply = ToReply, o.answer
	case stepMoved:
		at.leg, at.uid, at.steps = at.legInSideLog(), o.step.UID, o.step.Steps()
	case inputNotKept: // this time each event is kept
		t.chain.stepwise, t.chain.mayRepeat = true, true
		fallthrough
	case stepGone: // the record is still in its log, and runs again by the current table
		t.begin()
		return action{do: wait, stays: true}
	case channelMissing: // the task keeps its event: the next table, or another process, may have a place for it
		return at.pause(false)
	case storeAway:
		if !midChain {
			return at.pause(false)
		}
		at.leg = ToSpill
	case othersAway, backendAway:
		return at.pause(o.verdict == backendAway)
	case becamePart:
		if at.part, at.pauses = o.part, 0; o.unusable != nil {
			o.part.event = flow.WithoutCaller(o.part.event)
		}
	case partStored:
		at.part = nil
	case partIsLast:
		at.part, at.uid, at.joining = nil, at.part.host, true
	case joinLost: // the next leader gets the part
		*at = t.in.releaseWait().from
	case dropped:
		t.caller.failCaller(s, egress.Result{Err: errDropped})
		return endAs(Completed).action
	case acted:
		return o.action
	}
	return action{}
}

// begin puts the task at the head of its chain, or where its event has waited.
func (t *task) begin() {
	in, at := &t.in, &t.at
	t.chain.ran, t.chain.repliesLeft, t.chain.returned, t.hops.spilled = t.chain.ranFirst[:0], in.repliesAtHead, nil, NoSpill
	*at = legState{leg: ToStep, uid: in.first(), place: place{event: in.head, steps: in.steps, travel: Stored}}
	if at.joining = in.wait != nil && in.wait.due; !at.joining {
		in.releaseWait()
		at.part = in.inboxPart()
	}
	p := in.progress
	if p == nil {
		return
	}
	at.leg, at.tried, at.pauses = p.Leg, p.Tried, p.Pauses
	if t.early {
		at.tried.NotBefore, t.early = time.Time{}, false
	}
	switch p.Leg {
	case ToReply:
		at.reply = in.answer
	case ToDeadLetter:
		at.failed = &failure{letter: in.head}
		at.failed.dest, at.failed.result = egress.FailureOf(in.head)
	}
}

// followEdit returns the step that an earlier outcome at s belongs to now, and the outcome there.
func (t *task) followEdit(s *flow.Step, o outcome) (*flow.Step, outcome) {
	way := t.noteWay(s)
	t.recallVersions(s, way) // an answer waits for the store later, and a failure need not
	if o.verdict == answered && o.answer != nil && t.meetsEdit(s, true) {
		return s, o // the answer finds its own way
	}
	now, err := s.StepFor(t.at.steps, way)
	if err != nil {
		now, o = t.atRemovedStep(s, o)
	}
	switch {
	case err != nil && now == nil:
		return s, o
	case now == nil:
		return s, endAs(Completed)
	}
	t.at.uid, t.at.steps = now.UID, now.Steps()
	t.holders.Release()
	if now = t.hold(); now == nil { // the table counts its holders by step
		return s, outcome{verdict: stepGone}
	}
	if now.Steps() != t.at.steps { // the table that is held now has yet another edit
		return t.followEdit(now, o)
	}
	switch next, handsOver := now.HandsOver(); {
	case !handsOver || o.answer == nil:
	case next == nil: // the table no longer has the flow's reply, and the inner flow must not get its own answer
		o.answer = nil
	default: // the step waited for its flow when the event set out, so the answer goes on
		t.at = legState{leg: ToStep, uid: next.UID, place: place{event: inherit(now, t.at.event, o.answer), steps: next.Steps(), travel: ShortCircuited}}
		return next, outcome{verdict: mustBeStored}
	}
	return now, o
}

// afterAnswer sends the answer of s, which may be nil, to its join, its outer flow, its caller or its reply.
// earlier is as in outcome.
func (t *task) afterAnswer(s *flow.Step, answer *event.Event, earlier bool) action {
	at := &t.at
	if t.chain.ran, at.event = append(t.chain.ran, s.UID), t.closeLink(s); !earlier {
		at.steps = s.Steps()
	}
	if answer != nil && t.meetsEdit(s, earlier) {
		return t.seekWay(s, answer)
	}
	if answer != nil {
		answer = inherit(s, at.event, answer)
	}
	if s.Kind != flow.CallsURL || s.AnswersWithin > 0 {
		t.r.d.trapsOfAnswer(s, answer)
	}
	if o := branchAnswered(s, at.event, answer); o.verdict != undecided {
		return t.route(s, o)
	}
	switch endsFlow := answer == nil || s.Last(); {
	case endsFlow && isNested(at.event) && (answer == nil || s.Reply == nil):
		return t.route(s, t.returnFrom(s, answer))
	case endsFlow && isNested(at.event): // it returns after its own reply: see toReply
		return at.toReply(s, answer)
	case endsFlow && hasCaller(at.event):
		answer = t.caller.answerCaller(s, answer)
		at.event = flow.WithoutCaller(at.event) // trouble with the flow's reply does not change the answer
	}
	if answer == nil || s.Reply == nil {
		return endAs(Completed).action
	}
	return t.handOn(s, answer)
}

// seekWay sends the answer of s on by the event's way, in the newest table.
func (t *task) seekWay(s *flow.Step, answer *event.Event) action {
	at := &t.at
	t.noteWay(s)
	if s.Channel.Carry != "" {
		answer = answer.Inherit(at.event, s.Channel.Carry)
	}
	if t.in.replay != "" {
		answer = answer.With(event.Attribute{Name: ReplayAttribute, Value: t.in.replay})
	}
	at.leg, at.reply, at.tried, at.pauses = ToReply, flow.PassInside(at.event, answer), flow.Tried{}, 0
	t.holders.Release()
	if t.hold(); t.in.ahead != nil || t.sender.relay.early != nil || !t.recallVersions(s, flow.WayOf(at.event)) {
		return action{} // do has to look at these first
	}
	return t.route(s, t.followWay(s))
}

// handOn sends an answer to the next step if it may skip the store, else to the reply.
func (t *task) handOn(s *flow.Step, answer *event.Event) action {
	d := t.r.d
	if t.in.replay != "" {
		answer = answer.With(event.Attribute{Name: ReplayAttribute, Value: t.in.replay})
	}
	if d.Entered != nil && s.ReplyChannel != nil {
		d.Entered(s.ReplyChannel, answer)
	}
	var wanted []*flow.Step
	if s.ReplyBroker != nil {
		if wanted = newest(t.view, s.ReplyBroker).Wanted(answer); len(wanted) == 0 {
			d.unwanted(s, answer)
			return endAs(Completed).action
		}
		if d.answersBroker(s, t.chain.repliesLeft); t.chain.repliesLeft <= 1 {
			return t.route(s, refusedAt(s.ReplyChannel.URL, 0, d.circles.Err(s)))
		}
	}
	n := successor(s, wanted)
	if n == nil || !t.sender.relay.began(n) && !t.r.mayPassNow(n, answer, t.chain.ran, time.Since(t.chain.started)) {
		return t.at.toReply(s, answer)
	}
	if s.ReplyBroker != nil {
		t.chain.repliesLeft--
	}
	t.at = legState{leg: ToStep, uid: n.UID, place: place{
		event: answer, steps: n.Channel.Steps(), travel: ShortCircuited, inputUnknown: egress.Passed(answer),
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

func (at *legState) toReply(s *flow.Step, answer *event.Event) action {
	at.leg, at.reply, at.tried, at.pauses, at.steps = ToReply, answer, flow.Tried{}, 0, s.Steps()
	return action{}
}

// afterFailure makes a dead letter of the event that entered s. Its join hears of that first, or else its caller.
func (t *task) afterFailure(s *flow.Step, f *failure) action {
	d, at := t.r.d, &t.at
	if at.inputUnknown && (s.DeadLetter != nil || d.letters.Keeps(s.Channel)) || egress.Passed(at.event) {
		return t.route(s, outcome{verdict: inputNotKept})
	}
	d.trapsOfFailure(s, at.event, f.result)
	at.event = t.closeFailedLink(s)
	var branch *flow.Step
	if branch, at.part = failedBranch(t.view, s, at.event, f.result); branch == nil {
		t.caller.failCaller(s, f.result)
	} else {
		at.event, at.reply = spendTicket(branch, at.event, at.reply)
	}
	f.dest = cmp.Or(f.dest, s.Destination())
	f.letter = deadLetter(at.event, f)
	at.leg, at.failed, at.tried, at.pauses, t.hops.spilled = ToDeadLetter, f, flow.Tried{}, 0, NoSpill
	return action{}
}

func isUnverified(e *event.Event) bool { return flow.ContextIn(e).Unverified != nil }

// mark replaces the event at hand by the same event with another Context.
func (t *task) mark(e *event.Event) { t.at.event = e }

// pause waits for as long as it takes. stays is as in action.
func (at *legState) pause(stays bool) action {
	at.pauses++
	return action{do: wait, wait: stuckPause(at.pauses, stuckPauseMost), stuck: true, stays: stays}
}

// legInSideLog returns the leg with which the event goes on if it waits in a side log: it is stored then.
func (at *legState) legInSideLog() Leg {
	if at.leg == ToSpill {
		return ToStep
	}
	return at.leg
}
