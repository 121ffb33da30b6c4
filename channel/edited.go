package channel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/lineage"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A flow may be edited while its events are under way. flow/way.go says where an event has to go then; here it gets there:
//
//	its step has another number   --> it is stored in a side log of that step, with its attempts
//	its step has answered, or
//	was removed                   --> it is stored in the log of the next step of its way, or leaves the flow
//
// Only events from before an edit come here. They take no short cuts, which know only the table's order and keys.

// Edits returns when this process saw the flow of a subscription being edited. Events that waited then may have
// moved to another subscription, of which no Observer is told.
func (d *Dispatcher) Edits(uid string) flow.Edits { return d.tables.Edits(uid) }

// leaveAfterEdit is undecided unless an edit sends the event at s elsewhere.
func (t *task) leaveAfterEdit(s *flow.Step) outcome {
	if s.Part.Flow == "" {
		return outcome{}
	}
	way := t.noteWay(s)
	switch {
	case !t.recallVersions(s, way):
		return outcome{verdict: othersAway}
	case s.Unedited(t.at.steps, way) && !t.at.answerSeeksWay(s):
		return outcome{}
	case s.StoppedHere() && t.at.legInSideLog() == ToStep:
		return outcome{} // it is stored as it is, and looked at when s goes on
	case t.in.ahead != nil:
		return waitFor(action{}) // for its record: see proceed
	case t.at.leg == ToDeadLetter && errors.Is(t.at.failed.result.Err, flow.ErrStepRemoved):
		return outcome{} // on its way to another step it would lose its reason, and the answer that it keeps
	case t.at.leg == ToDeadLetter, flow.ContextIn(t.at.event).Returning:
		to, _ := s.StepFor(t.at.steps, way)
		return t.moveIfOther(s, to)
	case t.mayLackEdit(s, way):
		return waitFor(action{wait: editPoll, stuck: true, stays: true})
	case s.Part.Parallel:
		return t.followBranch(s, way)
	}
	return t.followWay(s)
}

// noteWay returns the Way of the event at s, and gives it one if it has none yet.
func (t *task) noteWay(s *flow.Step) flow.Way {
	way := flow.WayOf(t.at.event)
	if way.Began == "" && !s.Part.Filter {
		way.Began = cmp.Or(t.at.steps, s.Steps())
		t.mark(way.On(t.at.event))
	}
	if way.Began != "" && (way.Began != s.Steps() || way.Follows != "") {
		t.chain.stepwise = true
	}
	return way
}

// recallVersions reports false if the event is from before an edit that only the payload store knows of, and that is away.
func (t *task) recallVersions(s *flow.Step, way flow.Way) bool {
	d, now := t.r.d, s.Steps()
	if d.Claims == nil || cmp.Or(way.Began, now) == now && cmp.Or(t.at.steps, now) == now {
		return true
	}
	return lineage.Recall(t.r.work, d.Claims.Room(), t.view, s, way.Began, cmp.Or(way.Follows, way.Began)) == nil
}

// noteVersions tells other processes of the edits that have led to v. It is called with d.mu held.
func (d *Dispatcher) noteVersions(former, v *View) {
	edited := slices.Collect(v.EditedSince(former))
	if d.Claims == nil || len(edited) == 0 {
		return
	}
	d.loop("versions of flows", func(ctx context.Context) {
		for pauses := (sleep.Backoff{First: time.Second, Max: time.Minute}); len(edited) > 0; {
			if lineage.Write(ctx, d.Claims.Room(), d.tables.Current(), edited[0]) == nil {
				edited = edited[1:]
			} else if !pauses.Wait(ctx) {
				return
			}
		}
	})
}

// answerSeeksWay reports whether an answer is still in its Sequence, although the table would let it leave at s.
func (at *legState) answerSeeksWay(s *flow.Step) bool {
	return at.leg == ToReply && s.Exit() != "" && !s.Part.Parallel && flow.WayOf(at.reply).Began != ""
}

// How long an edit may take to reach this process after another one has acted on it, and how often a task looks for it.
const (
	editLag  = 10 * time.Second
	editPoll = 200 * time.Millisecond
)

// mayLackEdit reports whether the event's record is new, and names a version of the flow that this process has not seen.
func (t *task) mayLackEdit(s *flow.Step, way flow.Way) bool {
	if t.in.wait != nil || t.in.isRedriven() || t.view.Knows(s, cmp.Or(t.at.steps, way.Order())) {
		return false
	}
	return max(time.Since(t.in.rec.Stored), time.Since(t.received)) < editLag
}

// isRedriven reports whether an operator has just sent the record's event again.
func (in *input) isRedriven() bool {
	_, _, purpose, _ := backend.ParseSideLog(in.r.source)
	return purpose == sidelog.Redriven
}

// meetsEdit reports whether the answer of s, a step of the table that the task holds, cannot go on as that table says.
// earlier is as in outcome.
func (t *task) meetsEdit(s *flow.Step, earlier bool) bool {
	if s.Part.Flow == "" || s.Part.Parallel {
		return false
	}
	if s.Kind == flow.PassesOn && !earlier || s.Removed() && !earlier { // it has no answer of its own, or no way to follow
		return false
	}
	if !s.Unedited(t.at.steps, flow.WayOf(t.at.event)) {
		return true
	}
	return t.isEditedSince(s)
}

// isEditedSince reports whether the Sequence of s was edited while s was called.
func (t *task) isEditedSince(s *flow.Step) bool {
	now := t.r.d.tables.Current()
	return (now != t.view || s.ReplyBroker != nil || s.DeadLetterBroker != nil) && now.HasEdited(s) // see call
}

// isRemovedSince reports whether an edit has removed s while it was called.
func (t *task) isRemovedSince(s *flow.Step) bool {
	if !t.isEditedSince(s) {
		return false
	}
	turn, err := t.r.d.tables.Current().Turn(flow.Place{Step: s, Steps: s.Steps(), Way: flow.WayOf(t.at.event), Standing: flow.Called})
	return err == nil && !turn.Same
}

// followWay sends the event at s, or the answer to it, to its step in the table that the task holds.
func (t *task) followWay(s *flow.Step) outcome {
	at := t.at
	p := flow.Place{Step: s, Steps: at.steps, Way: flow.WayOf(at.event), Redriven: t.in.isRedriven(), Redelivered: t.in.rec.Redelivered}
	switch {
	case at.leg == ToReply && flow.WayOf(at.reply).Began == "":
		if o, left := t.followReply(s, p.Way); left {
			return o
		}
		fallthrough // an older release has stored the answer
	case at.leg == ToReply:
		p.Standing = flow.HasAnswer
	case !at.tried.None():
		p.Standing = flow.Called
	}
	turn, err := t.view.Turn(p)
	switch {
	case errors.Is(err, flow.ErrHalfEdited):
		return outcome{verdict: othersAway}
	case err != nil:
		return failedAt(s.Channel.URL, egress.Result{Err: err})
	case turn.Same:
		t.mark(turn.Way.On(at.event))
		if turn.Step.UID != s.UID && !turn.Step.StoppedHere() && !t.view.Knows(s, at.steps) {
			return outcome{verdict: stepMoved, step: turn.Step} // a process with the other version would move it back
		}
		return t.moveIfOther(s, turn.Step)
	}
	e := at.reply
	if at.leg != ToReply {
		e = t.closeLink(s)
		e = flow.PassInside(e, e)
	}
	t.hops.tellLeftOut(s, turn.LeftOut)
	next := place{event: turn.Way.On(e), steps: turn.Step.Steps(), travel: ShortCircuited}
	if !turn.Ended {
		return outcome{verdict: mustBeStored}.at(turn.Step, next)
	}
	answer := next.event
	if _, handsOver := turn.Step.HandsOver(); handsOver {
		answer = nil // the table does not have the flow's reply, and the inner flow must not get the event again
	}
	if at.leg == ToReply && turn.LeftOut == 0 && (answer == nil || turn.Step.Reply == nil) {
		t.hops.tellHalt(s, flow.WayEnded)
	}
	return answeredWith(answer).at(turn.Step, next)
}

// followReply is followWay for an answer without a Way. It reports whether that has left its Sequence: to the flow's
// reply, or to another flow that its step hands over to.
func (t *task) followReply(s *flow.Step, way flow.Way) (_ outcome, left bool) {
	if to, _ := s.StepFor(t.at.steps, way); to != nil {
		if _, handsOver := to.HandsOver(); handsOver {
			return t.moveIfOther(s, to), true
		}
	}
	if s.Part.Number != t.at.steps.Len()-1 {
		return outcome{}, false
	}
	end, err := t.view.End(s, way)
	if err != nil {
		return outcome{verdict: othersAway}, true
	}
	if _, handsOver := end.Step.HandsOver(); handsOver {
		return endAs(Completed), true // the table no longer has a reply
	}
	t.mark(end.Way.On(t.at.event))
	if end.Step.UID == s.UID {
		return outcome{verdict: stepMoved, step: s}, true
	}
	return t.moveTo(end.Step), true
}

// followBranch is followWay for a branch of a Parallel, or its filter.
func (t *task) followBranch(s *flow.Step, way flow.Way) outcome {
	to, err := s.StepFor(t.at.steps, way)
	switch answered := t.at.leg == ToReply && s.IsBranch(); {
	case to != nil:
		return t.moveIfOther(s, to)
	case err == nil:
		return endAs(Completed) // the branch is newer than the event
	case answered && s.IsJoined(t.at.reply):
		return outcome{} // the Parallel's own answer goes on from whichever branch is the first
	case answered:
		if heir, _ := s.Heir(t.at.steps, way); heir != nil {
			return t.moveIfOther(s, heir)
		}
		return failedAt(s.Channel.URL, egress.Result{Err: errReplyRemoved})
	case s.Removed() && time.Since(t.r.d.Edits(s.UID).Last) < editLag:
		return outcome{verdict: othersAway} // on a cluster a whole Parallel is deleted branch by branch, too
	}
	t.hops.tellLeftOut(s, 1)
	ticket, joins := ticketAt(s, t.at.event)
	if !joins {
		return answeredWith(nil)
	}
	p := branchPart(s, ticket, join.Unwanted, payload.With(t.closeLink(s), nil))
	p.Name, p.branches = removedBranch, ""
	return outcome{verdict: becamePart, part: p}
}

var errReplyRemoved = fmt.Errorf("%w, and no branch has its reply: put it back, and redrive", flow.ErrStepRemoved)

// atRemovedStep returns the outcome of a wait whose step an edit has removed, and the branch that takes that on, or nil. s hosts
// the wait, and may be another step.
func (t *task) atRemovedStep(s *flow.Step, o outcome) (*flow.Step, outcome) {
	if o.verdict == failed {
		o.failure.dest, o.failure.result.Err = s.Channel.URL, fmt.Errorf("%w (%w)", o.failure.result.Err, flow.ErrStepRemoved)
	}
	if o.verdict != answered || o.answer == nil || s.Join != nil {
		return nil, o
	}
	heir, wanted := s.Heir(t.at.steps, flow.WayOf(t.at.event))
	switch {
	case heir == s:
		return nil, o
	case !wanted:
		o.answer = nil
	case heir == nil:
		o.verdict, o.failure = failed, &failure{dest: s.Channel.URL, result: egress.Result{Err: errReplyRemoved}}
	}
	return heir, o
}

// tellLeftOut tells the observer of each removed step that the event at s goes on without.
func (rep *reporter) tellLeftOut(s *flow.Step, steps int) {
	for range steps {
		rep.tellHalt(s, flow.StepLeftOut)
	}
}

// tellHalt tells the observer what an edit has done to the event at s, in a hop that is no attempt.
func (rep *reporter) tellHalt(s *flow.Step, why flow.Halt) {
	h := rep.call(s, ToStep, "", rep.at.event)
	h.Halt, h.Attempt, h.Result = why, 0, new(egress.Result)
	rep.r.d.Observer.Hop(h)
}

// moveIfOther is undecided unless to is another step than s.
func (t *task) moveIfOther(s, to *flow.Step) outcome {
	if to == nil || to.UID == s.UID || to.Part == s.Part && !s.Removed() {
		return outcome{}
	}
	return t.moveTo(to)
}

// moveTo stores the event for another step of its flow.
func (t *task) moveTo(to *flow.Step) outcome {
	switch {
	case t.r.keyTasks != nil && t.in.rec.Key != "" && t.r.session.Err() != nil:
		return endAs(GivenBack) // like the other events of its key
	case t.at.inputUnknown:
		return outcome{verdict: inputNotKept}
	}
	pause := max(0, time.Until(t.at.tried.NotBefore))
	if left := untilDue(t.at.event); left > 0 && t.at.legInSideLog() == ToStep {
		pause = sidelog.NextPause(left)
	}
	switch err := t.storeWaiting(to, pause); {
	case err == nil:
		return endAs(SetAside)
	case errors.Is(err, errors.ErrUnsupported), errors.Is(err, sidelog.ErrBesideOlderRelease), gone(err):
		return outcome{verdict: stepMoved, step: to}
	}
	return outcome{verdict: backendAway}
}

// isElsewhere reports whether a waiting event is for another step than that of the runner, whose position the flow has
// lost. Such an event leaves before it is due, so that the position can be deleted. One that is stored again has to stay.
func (r *runner) isElsewhere(rec *backend.Delivery) bool {
	s := r.d.tables.Current().Step(r.uid)
	if s == nil || !rec.Stored.Before(r.made) {
		return false
	}
	run, _ := flow.StoredRun(&rec.Record)
	to, _ := s.StepFor(flow.RecordedSteps(&rec.Record), run.Way)
	return to != s
}

// moveLetters moves the dead letters of a position that the flow has lost, for as long as the runner r reads it: other
// processes, and events that fail meanwhile, may add some.
func (d *Dispatcher) moveLetters(r *runner) {
	for pauses := (sleep.Backoff{First: time.Second, Max: time.Minute}); ; {
		if s := d.tables.Current().Step(r.uid); s != nil && s.Removed() {
			d.letters.Move(s)
		}
		if !pauses.Wait(r.fetch) {
			return
		}
	}
}
