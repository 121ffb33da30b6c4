package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/lineage"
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
func (eng *Engine) Edits(uid string) flow.Edits { return eng.Tables.Edits(uid) }

// leaveAfterEdit is undecided unless an edit sends the event at s elsewhere.
func (t *task) leaveAfterEdit(s *flow.Step) Outcome {
	switch {
	case s.Editing && t.at.Leg == flow.ToReply:
		return Outcome{Verdict: OthersAway}
	case s.Part.Flow == "":
		return Outcome{}
	}
	way := t.noteVersion(s)
	switch {
	case !t.recallVersions(s, way):
		return Outcome{Verdict: OthersAway}
	case s.Unedited(t.at.Steps, way) && !t.at.answerSeeksRoute(s):
		return Outcome{}
	case s.StoppedHere() && t.at.legInSideLog() == flow.ToStep:
		return Outcome{} // it is stored as it is, and looked at when s goes on
	case t.in.ahead != nil:
		return waitFor(action{}) // for its record: see proceed
	case t.at.Leg == flow.ToDeadLetter && errors.Is(t.at.failed.Result.Err, flow.ErrStepRemoved):
		return Outcome{} // on its way to another step it would lose its reason, and the answer that it keeps
	case t.at.Leg == flow.ToDeadLetter, flow.ContextIn(t.at.Event).Returning:
		to, _ := s.StepFor(t.at.Steps, way)
		return t.moveIfOther(s, to)
	case t.mayLackEdit(s, way):
		return waitFor(action{wait: editPoll, stuck: true, stays: true})
	case s.Part.Parallel:
		return t.followBranch(s, way)
	}
	return t.followVersion(s)
}

// noteVersion returns the Way of the event at s, and gives it one if it has none yet.
func (t *task) noteVersion(s *flow.Step) flow.Way {
	way := flow.WayOf(t.at.Event)
	if way.Began == "" && !s.Part.Filter {
		way.Began = cmp.Or(t.at.Steps, s.Steps())
		t.setEvent(way.On(t.at.Event))
	}
	if way.Began != "" && (way.Began != s.Steps() || way.Follows != "") {
		t.chain.stepwise = true
	}
	return way
}

// recallVersions reports false if the event is from before an edit that only the payload store knows of, and that is away.
func (t *task) recallVersions(s *flow.Step, way flow.Way) bool {
	eng, now := t.r.eng, s.Steps()
	if eng.Claims == nil || cmp.Or(way.Began, now) == now && cmp.Or(t.at.Steps, now) == now {
		return true
	}
	return lineage.Recall(t.r.work, eng.Claims.Room(), t.view, s, way.Began, cmp.Or(way.Follows, way.Began)) == nil
}

// noteVersions tells other processes of the edits that have led to v. It is called with eng.mu held.
func (eng *Engine) noteVersions(former, v *flow.View) {
	eng.writeVersions(eng.Tables.Current, slices.Collect(v.EditedSince(former)))
	// A deleted flow may return to its held events with other addresses.
	eng.writeVersions(func() *flow.View { return former }, v.GoneSince(former))
}

// writeVersions notes, in the background, the versions that a View has of the flows of some steps.
func (eng *Engine) writeVersions(view func() *flow.View, edited []*flow.Step) {
	if eng.Claims == nil || len(edited) == 0 {
		return
	}
	eng.Loop("versions of flows", func(ctx context.Context) {
		for pauses := (sleep.Backoff{First: time.Second, Max: time.Minute}); len(edited) > 0; {
			if lineage.Write(ctx, eng.Claims.Room(), view(), edited[0]) == nil {
				edited = edited[1:]
			} else if !pauses.Wait(ctx) {
				return
			}
		}
	})
}

// answerSeeksRoute reports whether an answer is still in its Sequence, although the table would let it leave at s.
func (at *LegState) answerSeeksRoute(s *flow.Step) bool {
	return at.Leg == flow.ToReply && s.Exit() != "" && !s.Part.Parallel && flow.WayOf(at.Reply).Began != ""
}

// How long an edit may take to reach this process after another one has acted on it, and how often a task looks for it.
const (
	editLag  = 10 * time.Second
	editPoll = 200 * time.Millisecond
)

// mayLackEdit reports whether the event's record is new, and names a version of the flow that this process has not seen.
func (t *task) mayLackEdit(s *flow.Step, way flow.Way) bool {
	if t.r.eng.Versions.InUse() {
		return false // awaitVersion has found that the version is older
	}
	if t.in.lease != nil || t.in.view().IsRedriven() || t.view.Knows(s, cmp.Or(t.at.Steps, way.Order())) {
		return false
	}
	if max(time.Since(t.in.rec.Stored), time.Since(t.in.received)) < editLag {
		return true
	}
	if eng := t.r.eng; !t.view.Knows(s, cmp.Or(way.Began, t.at.Steps)) && eng.Warner.MayWarn(s.Namespace+"/"+s.Part.Flow) {
		eng.Logger.Warn("an event comes from a version of its flow that this process has not read, and goes on without the steps that only that version has: "+
			"see that all processes have the same flows", "subscription", s.FullName())
	}
	return false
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
	if !s.Unedited(t.at.Steps, flow.WayOf(t.at.Event)) {
		return true
	}
	return t.isEditedSince(s)
}

// isEditedSince reports whether the Sequence of s was edited while s was called.
func (t *task) isEditedSince(s *flow.Step) bool {
	now := t.r.eng.Tables.Current()
	return (now != t.view || s.ReplyBroker != nil || s.DeadLetterBroker != nil) && now.HasEdited(s) // see call
}

// isRemovedSince reports whether an edit has removed s, or may have, while it was called.
func (t *task) isRemovedSince(s *flow.Step) bool {
	if !t.isEditedSince(s) {
		return false
	}
	turn, err := t.r.eng.Tables.Current().Turn(flow.Place{Step: s, Steps: s.Steps(), Way: flow.WayOf(t.at.Event), Standing: flow.Called})
	return err != nil || !turn.Same
}

// followVersion sends the event at s, or the answer to it, to its step in the table that the task holds.
func (t *task) followVersion(s *flow.Step) Outcome {
	if o := t.awaitVersion(s); o.Verdict != Undecided { // a late answer or a returning flow has not passed the checks at s
		return o
	}
	at := t.at
	p := flow.Place{Step: s, Steps: at.Steps, Way: flow.WayOf(at.Event), Redriven: t.in.view().IsRedriven(), Redelivered: t.in.rec.Redelivered}
	switch {
	case at.Leg == flow.ToReply && flow.WayOf(at.Reply).Began == "":
		if o, left := t.followReply(s, p.Way); left {
			return o
		}
		fallthrough // an older release has stored the answer
	case at.Leg == flow.ToReply:
		p.Standing = flow.HasAnswer
	case !at.Tried.None():
		p.Standing = flow.Called
	}
	turn, err := t.view.Turn(p)
	switch {
	case errors.Is(err, flow.ErrHalfEdited):
		return Outcome{Verdict: OthersAway}
	case !turn.Same && at.isRefused():
		return at.refusedByRemovedStep(s)
	case err != nil:
		return FailedAt(s.Channel.URL, egress.Result{Err: err})
	case turn.Same:
		t.setEvent(turn.Way.On(at.Event))
		return t.moveIfOther(s, turn.Step)
	}
	e := at.Reply
	if at.Leg != flow.ToReply {
		e = t.r.eng.hooks.Links.CloseLink(t.r.work, s, t.at.Event)
		e = flow.PassInside(e, e)
	}
	t.hops.tellLeftOut(s, turn.LeftOut)
	next := Position{Event: turn.Way.On(e), Steps: turn.Step.Steps(), Travel: flow.ShortCircuited}
	if !turn.Ended {
		return Outcome{Verdict: MustBeStored}.At(turn.Step, next)
	}
	answer := next.Event
	if _, handsOver := turn.Step.HandsOver(); handsOver {
		answer = nil // the table does not have the flow's reply, and the inner flow must not get the event again
	}
	if at.Leg == flow.ToReply && turn.LeftOut == 0 && (answer == nil || turn.Step.Reply == nil) {
		t.hops.tellHalt(s, flow.WayEnded)
	}
	return AnsweredWith(answer).At(turn.Step, next)
}

// followReply is followVersion for an answer without a Way. It reports whether that has left its Sequence: to the flow's
// reply, or to another flow that its step hands over to.
func (t *task) followReply(s *flow.Step, way flow.Way) (_ Outcome, left bool) {
	if to, _ := s.StepFor(t.at.Steps, way); to != nil {
		if _, handsOver := to.HandsOver(); handsOver {
			return t.moveIfOther(s, to), true
		}
	}
	if s.Part.Number != t.at.Steps.Len()-1 {
		return Outcome{}, false
	}
	end, err := t.view.End(s, way)
	if err != nil {
		return Outcome{Verdict: OthersAway}, true
	}
	if _, handsOver := end.Step.HandsOver(); handsOver {
		return EndAs(flow.Completed), true // the table no longer has a reply
	}
	t.setEvent(end.Way.On(t.at.Event))
	if end.Step.UID == s.UID {
		return Outcome{Verdict: StepMoved, Step: s}, true
	}
	return t.moveOrGo(s, end.Step), true
}

// followBranch is followVersion for a branch of a Parallel, or its filter.
func (t *task) followBranch(s *flow.Step, way flow.Way) Outcome {
	to, err := s.StepFor(t.at.Steps, way)
	switch answered := t.at.Leg == flow.ToReply && s.IsBranch(); {
	case to != nil && to.LacksFilter() && to.NewSince(t.at.Steps) && t.at.isRefused():
		return t.at.refusedByRemovedStep(s)
	case to != nil:
		return t.moveIfOther(s, to)
	case err == nil:
		return EndAs(flow.Completed) // the branch is newer than the event
	case answered && s.IsJoined(t.at.Reply):
		return Outcome{} // the Parallel's own answer goes on from whichever branch is the first
	case answered:
		if heir, _ := s.Heir(t.at.Steps, way); heir != nil {
			return t.moveIfOther(s, heir)
		}
		return FailedAt(s.Channel.URL, egress.Result{Err: errReplyRemoved})
	case s.Removed() && time.Since(t.r.eng.Edits(s.UID).Last) < editLag:
		return Outcome{Verdict: OthersAway} // on a cluster a whole Parallel is deleted branch by branch, too
	case t.at.isRefused():
		return t.at.refusedByRemovedStep(s)
	}
	t.hops.tellLeftOut(s, 1)
	return t.r.eng.hooks.Branches.LeftOut(t.r.work, s, t.at.Event)
}

// isRefused reports whether the last attempt at the step has failed. A record of an older release tells that only by its status.
func (at *LegState) isRefused() bool {
	last := at.Tried.Last
	return at.legInSideLog() == flow.ToStep && (at.Tried.Final || last.Status >= http.StatusMultipleChoices && !egress.Retryable(last))
}

// refusedByRemovedStep makes a dead letter of an event that was stored with a refusal. s has the position of the step that refused.
func (at *LegState) refusedByRemovedStep(s *flow.Step) Outcome {
	refusal := at.Tried.Last
	refusal.Err = fmt.Errorf("%w (%w)", refusal.Err, flow.ErrStepRemoved)
	return FailedAt(s.Channel.URL, refusal)
}

var errReplyRemoved = fmt.Errorf("%w, and no branch has its reply: put it back, and redrive", flow.ErrStepRemoved)

// atRemovedStep returns the outcome of a wait whose step an edit has removed, and the branch that takes that on, or nil. s hosts
// the wait, and may be another step.
func (t *task) atRemovedStep(s *flow.Step, o Outcome) (*flow.Step, Outcome) {
	if o.Verdict == Failed {
		o.Failure.Dest, o.Failure.Result.Err = s.Channel.URL, fmt.Errorf("%w (%w)", o.Failure.Result.Err, flow.ErrStepRemoved)
	}
	if o.Verdict != Answered || o.Answer == nil || s.Join != nil {
		return nil, o
	}
	heir, wanted := s.Heir(t.at.Steps, flow.WayOf(t.at.Event))
	switch {
	case heir == s:
		return nil, o
	case !wanted:
		o.Answer = nil
	case heir == nil:
		o.Verdict, o.Failure = Failed, &Failure{Dest: s.Channel.URL, Result: egress.Result{Err: errReplyRemoved}}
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
	h := rep.call(s, flow.ToStep, "", rep.at.Event)
	h.Halt, h.Attempt, h.Result = why, 0, new(egress.Result)
	rep.r.eng.Observer.Hop(h)
}

// moveIfOther is undecided unless to is another step than s.
func (t *task) moveIfOther(s, to *flow.Step) Outcome {
	if to == nil || to.UID == s.UID || to.Part == s.Part && !s.Removed() {
		return Outcome{}
	}
	if s.Part.Parallel && t.at.Leg != flow.ToDeadLetter {
		t.keepBranchNumber(s)
	}
	return t.moveOrGo(s, to)
}

// moveOrGo stores the event at s for another step, or has the task go there.
func (t *task) moveOrGo(s, to *flow.Step) Outcome {
	if !to.StoppedHere() && t.isOfAnotherTable(s) {
		return Outcome{Verdict: StepMoved, Step: to} // the record stays where it is, as the other process would move it back
	}
	return t.moveTo(to)
}

// isOfAnotherTable reports whether the event at s was stored by a process that has another version of the flow just now. After an
// edit was undone both processes know both versions, and only the record's time tells.
func (t *task) isOfAnotherTable(s *flow.Step) bool {
	if t.at.Leg != flow.ToDeadLetter && !flow.ContextIn(t.at.Event).Returning && !t.view.Knows(s, t.at.Steps) {
		return true
	}
	in := t.in.view()
	return in.SideLog && in.Lease == nil && !in.IsRedriven() && in.Steps == t.at.Steps &&
		!in.Record.Stored.Before(t.r.eng.Edits(s.UID).Last) && !in.Record.Stored.Before(t.r.made)
}

// moveTo stores the event for another step of its flow.
func (t *task) moveTo(to *flow.Step) Outcome {
	switch {
	case t.r.keyTasks != nil && t.in.rec.Key != "" && t.r.session.Err() != nil:
		return EndAs(flow.GivenBack) // like the other events of its key
	case t.at.inputUnknown:
		return Outcome{Verdict: InputNotKept}
	}
	pause := max(0, time.Until(t.at.Tried.NotBefore))
	if left := UntilDue(t.at.Event); left > 0 && t.at.legInSideLog() == flow.ToStep {
		pause = sidelog.NextPause(left)
	}
	switch err := t.storeWaiting(to, pause); {
	case err == nil:
		t.noteAt(to, t.at.Event)
		return EndAs(flow.SetAside)
	case errors.Is(err, errors.ErrUnsupported), errors.Is(err, sidelog.ErrBesideOlderRelease), Gone(err):
		return Outcome{Verdict: StepMoved, Step: to}
	}
	return Outcome{Verdict: BackendAway}
}

// isElsewhere reports whether a waiting event is for another step than that of the runner, whose position the flow has
// lost. Such an event leaves before it is due, so that the position can be deleted. One that is stored again has to stay.
func (r *runner) isElsewhere(rec *backend.Delivery) bool {
	s := r.eng.Tables.Current().Step(r.uid)
	if s == nil || !rec.Stored.Before(r.made) {
		return false
	}
	run, _ := flow.StoredRun(&rec.Record)
	to, _ := s.StepFor(flow.RecordedSteps(&rec.Record), run.Way)
	return to != s
}

// moveLetters moves the dead letters of a position that the flow has lost, for as long as the runner r reads it: other
// processes, and events that fail meanwhile, may add some.
func (eng *Engine) moveLetters(r *runner) {
	for pauses := (sleep.Backoff{First: time.Second, Max: time.Minute}); ; {
		if s := eng.Tables.Current().Step(r.uid); s != nil && s.Removed() {
			eng.Letters.Move(s)
		}
		if !pauses.Wait(r.fetch) {
			return
		}
	}
}
