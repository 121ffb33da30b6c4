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

// A flow may be edited while events are in flight. flow/way.go decides where such an event goes, and this file moves it there:
//
//   - If its step has changed position, the event is stored in a side log at the new position, with its attempts.
//   - If its step has answered or was removed, the event is stored in the log of its next step, or leaves the flow.
//
// This affects only events that entered the flow before it changed. Such events are neither chained within a pod nor streamed,
// because both shortcuts assume the flow's new steps.

// Edits returns the times at which this process saw edits to a subscription's flow. An edit can move waiting events to another
// subscription without notifying the Observer.
func (eng *Engine) Edits(uid string) flow.Edits { return eng.Tables.Edits(uid) }

// leaveAfterEdit reroutes the task's event if a flow edit requires it. It returns Undecided if delivery should continue at step s.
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
		return t.awaitStore(s)
	case s.Unedited(t.at.Steps, way) && !t.at.answerSeeksRoute(s):
		return Outcome{}
	case s.StoppedHere() && t.at.legInSideLog() == flow.ToStep:
		return Outcome{} // the step is paused, so postpone the rerouting until it resumes
	case t.in.ahead != nil:
		return waitFor(action{}) // the task started before its record was stored, so wait for that write before rerouting
	case t.at.Leg == flow.ToDeadLetter && errors.Is(t.at.failed.Result.Err, flow.ErrStepRemoved):
		return Outcome{} // leave this dead letter here: moving it would lose its failure reason and its saved answer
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

// noteVersion returns the flow version that the event at s follows. It first assigns one if the event has none.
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

// recallVersions loads the flow's earlier versions if the event needs them. It returns false if the payload store is down.
func (t *task) recallVersions(s *flow.Step, way flow.Way) bool {
	eng, now := t.r.eng, s.Steps()
	if eng.Claims == nil || cmp.Or(way.Began, now) == now && cmp.Or(t.at.Steps, now) == now {
		return true
	}
	changed := t.r.created // a process that starts may have missed edits
	if edited := eng.Edits(s.UID).Last; edited.After(changed) {
		changed = edited
	}
	return lineage.Recall(t.r.work, eng.Claims.Room(), t.view, s, changed.Add(editLag), way.Began, cmp.Or(way.Follows, way.Began)) == nil
}

// noteVersions saves the versions of flows that differ between the two tables, for other processes to read. eng.mu must be held.
func (eng *Engine) noteVersions(former, v *flow.View) {
	eng.writeVersions(eng.Tables.Current, slices.Collect(v.EditedSince(former)))
	// Save the versions of deleted flows too. Such a flow may be recreated with other steps while its events are still stored.
	eng.writeVersions(func() *flow.View { return former }, v.GoneSince(former))
}

// writeVersions saves the known versions of the edited steps' flows to the payload store, retrying in the background.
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

// answerSeeksRoute reports whether the answer of a Sequence's last step, s, may still have steps to visit. The event may be following
// another version of the Sequence, in which s is not last.
func (at *LegState) answerSeeksRoute(s *flow.Step) bool {
	return at.Leg == flow.ToReply && s.Exit() != "" && !s.Part.Parallel && flow.WayOf(at.Reply).Began != ""
}

// editLag is how long a change to a flow may take to reach all processes. A task that waits for the change polls every editPoll.
const (
	editLag  = 10 * time.Second
	editPoll = 200 * time.Millisecond
)

// mayLackEdit reports whether a flow edit may not have reached this process yet. The sign of that is a recent record with a flow version
// that this process does not know.
func (t *task) mayLackEdit(s *flow.Step, way flow.Way) bool {
	if t.r.eng.Versions.InUse() {
		return false // awaitVersion has already checked that the event's version is not newer than ours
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

// isAffectedByEdit reports whether a flow edit requires rerouting the answer of s. Pass earlier=true if the answer is not the direct
// response to a call, but came by callback, for example.
func (t *task) isAffectedByEdit(s *flow.Step, earlier bool) bool {
	if s.Part.Flow == "" || s.Part.Parallel {
		return false
	}
	if s.Kind == flow.PassesOn && !earlier || s.Removed() && !earlier { // nothing to reroute: the step only forwards events, or was removed
		return false
	}
	if !s.Unedited(t.at.Steps, flow.WayOf(t.at.Event)) {
		return true
	}
	return t.isEditedSince(s)
}

// isEditedSince reports whether the Sequence of s was edited during the call to s.
func (t *task) isEditedSince(s *flow.Step) bool {
	now := t.r.eng.Tables.Current()
	// Skip HasEdited if the task still holds the current table. But always ask for a step that sends to a Broker: task.call refreshes
	// t.view after calling such a step, so t.view is current even after an edit.
	return (now != t.view || s.ReplyBroker != nil || s.DeadLetterBroker != nil) && now.HasEdited(s)
}

// isRemovedSince reports whether an edit may have removed s during the call to s.
func (t *task) isRemovedSince(s *flow.Step) bool {
	if !t.isEditedSince(s) {
		return false
	}
	turn, err := t.r.eng.Tables.Current().Turn(flow.Place{Step: s, Steps: s.Steps(), Way: flow.WayOf(t.at.Event), Standing: flow.Called})
	return err != nil || !turn.Same
}

// followVersion routes the event at s, or its answer, to the right step of the edited Sequence.
func (t *task) followVersion(s *flow.Step) Outcome {
	// Wait if the event has a newer flow version than this process. Answers from callbacks and nested flows get here unchecked.
	if o := t.awaitVersion(s); o.Verdict != Undecided {
		return o
	}
	if o := t.awaitStrays(s); o.Verdict != Undecided {
		return o
	}
	at := t.at
	p := t.placeAt(s)
	if at.Leg == flow.ToReply && flow.WayOf(at.Reply).Began == "" { // an older release stored this answer without a flow version
		if o, left := t.followReply(s, p.Way); left {
			return o
		}
	}
	if err := t.agreeOnOrder(&p); err != nil {
		t.r.eng.Warner.SayStoreAway(s.UID, "to choose the order of their steps after an edit", err)
		return t.awaitStore(s)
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
	t.hops.reportLeftOut(s, turn.LeftOut)
	next := Position{Event: turn.Way.On(e), Steps: turn.Step.Steps(), Travel: flow.ShortCircuited}
	if !turn.Ended {
		return Outcome{Verdict: MustBeStored}.At(turn.Step, next)
	}
	answer := next.Event
	if _, handsOver := turn.Step.HandsOver(); handsOver {
		answer = nil // drop the answer: the last step's reply leads into another flow, which must not receive the event twice
	}
	if at.Leg == flow.ToReply && turn.LeftOut == 0 && (answer == nil || turn.Step.Reply == nil) {
		t.hops.reportHalt(s, flow.WayEnded)
	}
	return AnsweredWith(answer).At(turn.Step, next)
}

// placeAt returns the position of the task's event at s, a step of a Sequence.
func (t *task) placeAt(s *flow.Step) flow.Place {
	p := flow.Place{Step: s, Steps: t.at.Steps, Way: flow.WayOf(t.at.Event), Redriven: t.in.view().IsRedriven()}
	// When an edit reorders the steps, View.Turn keeps a redelivered event on the old route. There it could overtake older events that took
	// the new route. So if events must stay in order per key, do not tell Turn about the redelivery.
	p.Redelivered = t.in.rec.Redelivered && !t.keepsOrderAt(s)
	switch {
	case t.at.Leg == flow.ToReply:
		p.Standing = flow.HasAnswer
	case !t.at.Tried.None():
		p.Standing = flow.Called
	}
	return p
}

// followReply routes a stored answer that does not say which flow version it follows. If the answer is leaving the Sequence, it returns the
// outcome and true. Otherwise it returns false, and the caller must find the next step.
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
		return EndAs(flow.Completed), true // drop the answer: the Sequence now ends in another flow, and has no reply address
	}
	t.setEvent(end.Way.On(t.at.Event))
	if end.Step.UID == s.UID {
		return Outcome{Verdict: StepMoved, Step: s}, true
	}
	return t.moveOrGo(s, end.Step), true
}

// followBranch routes an event at a branch or filter of an edited Parallel.
func (t *task) followBranch(s *flow.Step, way flow.Way) Outcome {
	to, err := s.StepFor(t.at.Steps, way)
	switch answered := t.at.Leg == flow.ToReply && s.IsBranch(); {
	case to != nil && to.LacksFilter() && to.NewSince(t.at.Steps) && t.at.isRefused():
		return t.at.refusedByRemovedStep(s)
	case to != nil:
		return t.moveIfOther(s, to)
	case err == nil:
		return EndAs(flow.Completed) // skip this branch, because it was added after the event was stored
	case answered && s.IsJoined(t.at.Reply):
		return Outcome{} // the joined answer belongs to the whole Parallel, so the removal of a branch does not affect it
	case answered:
		if heir, _ := s.Heir(t.at.Steps, way); heir != nil {
			return t.moveIfOther(s, heir)
		}
		return FailedAt(s.Channel.URL, egress.Result{Err: errReplyRemoved})
	case s.Removed() && time.Since(t.r.eng.Edits(s.UID).Last) < editLag:
		return Outcome{Verdict: OthersAway} // wait: on Kubernetes, this may be the start of deleting the whole Parallel
	case t.at.isRefused():
		return t.at.refusedByRemovedStep(s)
	}
	t.hops.reportLeftOut(s, 1)
	return t.r.eng.hooks.Branches.LeftOut(t.r.work, s, t.at.Event)
}

// isRefused reports whether the step has failed permanently. Records from older releases lack the flag Tried.Final, so a non-retryable
// HTTP status counts too.
func (at *LegState) isRefused() bool {
	last := at.Tried.Last
	return at.legInSideLog() == flow.ToStep && (at.Tried.Final || last.Status >= http.StatusMultipleChoices && !egress.Retryable(last))
}

// refusedByRemovedStep dead-letters an event that was rejected by a step that an edit has since removed. s is the step that now has the
// same position in the flow.
func (at *LegState) refusedByRemovedStep(s *flow.Step) Outcome {
	refusal := at.Tried.Last
	refusal.Err = fmt.Errorf("%w (%w)", refusal.Err, flow.ErrStepRemoved)
	return FailedAt(s.Channel.URL, refusal)
}

var errReplyRemoved = fmt.Errorf("%w, and no branch has its reply: put it back, and redrive", flow.ErrStepRemoved)

// atRemovedStep adjusts a result, such as a callback's answer, that arrives after an edit has removed its step. s is the subscription at
// which the event waited, and may serve a different step by now.
//
// The answer of a removed Parallel branch may have to be forwarded by another branch. atRemovedStep returns that branch, or else nil.
func (t *task) atRemovedStep(s *flow.Step, o Outcome) (*flow.Step, Outcome) {
	if o.Verdict == Failed {
		o.Failure.Dest, o.Failure.Result.Err = s.Channel.URL, fmt.Errorf("%w (%w)", o.Failure.Result.Err, flow.ErrStepRemoved)
	}
	switch {
	case o.Verdict != Answered || o.Answer == nil:
		return nil, o
	case s.Part.Filter: // its answer must not open the branch that now has its position, so let followBranch decide, as for a stored answer
		return nil, Outcome{Verdict: AnswerIsBack, Answer: Inherit(s, t.at.Event, o.Answer)}
	case s.Join != nil:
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

// reportLeftOut notifies the Observer once for each removed step that the event skips.
func (rep *reporter) reportLeftOut(s *flow.Step, steps int) {
	for range steps {
		rep.reportHalt(s, flow.StepLeftOut)
	}
}

// reportHalt tells the Observer that a change to the flow made the event skip a step or end early. The Hop has Attempt 0.
func (rep *reporter) reportHalt(s *flow.Step, why flow.Halt) {
	h := rep.call(s, flow.ToStep, "", rep.at.Event)
	h.Halt, h.Attempt, h.Result = why, 0, new(egress.Result)
	rep.r.eng.Observer.Hop(h)
}

// moveIfOther moves the task's event from step s to another step. If the destination is nil or the same step, it does nothing and returns
// Undecided.
func (t *task) moveIfOther(s, to *flow.Step) Outcome {
	if to == nil || to.UID == s.UID || to.Part == s.Part && !s.Removed() {
		return Outcome{}
	}
	if s.Part.Parallel && t.at.Leg != flow.ToDeadLetter {
		t.keepBranchNumber(s)
	}
	return t.moveOrGo(s, to)
}

// moveOrGo moves the event from s to another step, normally by storing it there. But two processes with different flow versions could keep
// moving a stored event back and forth. If that seems likely, this task takes the event to the other step in memory.
// So it does with the reply of an ordered Sequence, which would lose its place in an unordered side log.
func (t *task) moveOrGo(s, to *flow.Step) Outcome {
	if at := t.at; t.keepsOrderAt(s) && at.legInSideLog() == flow.ToStep && !flow.ContextIn(at.Event).Returning {
		return Outcome{Verdict: MustBeStored, Retry: &Retry{Tried: at.Tried}}.At(to, at.Position) // store the event, so that its key stays in order: see strays.go
	}
	if !to.StoppedHere() && (t.isOfAnotherTable(s) || t.at.Leg == flow.ToReply && t.keepsOrderAt(s)) {
		return Outcome{Verdict: StepMoved, Step: to}
	}
	return t.moveTo(to)
}

// isOfAnotherTable guesses whether an event that needs rerouting was stored by a process with a different version of the flow. One sign is
// a version that we do not know. Another is that the event was stored after our latest edit: we would not have stored it at this step.
func (t *task) isOfAnotherTable(s *flow.Step) bool {
	if t.at.Leg != flow.ToDeadLetter && !flow.ContextIn(t.at.Event).Returning && !t.view.Knows(s, t.at.Steps) {
		return true
	}
	in := t.in.view()
	return in.SideLog && in.Lease == nil && !in.IsRedriven() && in.Steps == t.at.Steps &&
		!in.Record.Stored.Before(t.r.eng.Edits(s.UID).Last) && !in.Record.Stored.Before(t.r.created)
}

// moveTo stores the event for another step of its flow.
func (t *task) moveTo(to *flow.Step) Outcome {
	switch {
	case t.r.keyTasks != nil && t.in.rec.Key != "" && t.r.session.Err() != nil:
		return EndAs(flow.GivenBack) // redeliver the event together with the others of its key, to keep their order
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

// isElsewhere reports whether a flow edit has moved the step of a waiting record to another subscription. A removed subscription hands such
// records over before they are due, so that its log can be deleted sooner. Records stored after the runner started never count.
func (r *runner) isElsewhere(rec *backend.Delivery) bool {
	s := r.eng.Tables.Current().Step(r.uid)
	if s == nil || !rec.Stored.Before(r.created) {
		return false
	}
	run, _ := flow.StoredRun(&rec.Record)
	to, _ := s.StepFor(flow.RecordedSteps(&rec.Record), run.Way)
	return to != s
}

// moveLetters moves the dead letters out of a subscription that is no longer part of its flow. It repeats until r stops, because
// other processes and new failures may add more.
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
