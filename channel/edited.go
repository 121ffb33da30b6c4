package channel

import (
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// A flow may be edited while its events are stored. Where an event has to go then is in flow/edits.go; here
// it gets there. It is stored in a side log of its step, with its attempts:
//
//	[a, b] --> [x, a, b]     the log of step 1 has events for b: they go to a side log of step 2

// Edits returns when this process saw the flow of a subscription being edited. Events that waited then may have
// moved to another subscription, of which no Observer is told.
func (d *Dispatcher) Edits(uid string) flow.Edits { return d.tables.Edits(uid) }

// leaveAfterEdit is undecided unless the event at s is meant for another step.
func (t *task) leaveAfterEdit(s *flow.Step) outcome {
	switch to, err := s.For(t.at.steps); {
	case to == s, err != nil && t.at.leg == ToDeadLetter:
		return outcome{}
	case s.StoppedHere() && t.at.legInSideLog() == ToStep:
		return outcome{} // it is stored as it is, and looked at when s goes on
	case t.in.ahead != nil:
		return waitFor(action{}) // for its record: see proceed
	case err != nil && t.mayLackEdit(s):
		return outcome{verdict: othersAway}
	case err != nil:
		return failedAt(s.Channel.URL, egress.Result{Err: err})
	case to == nil:
		return endAs(Completed)
	default:
		return t.moveTo(to)
	}
}

// editLag is how long an edit may take to reach this process after another one has acted on it.
const editLag = 10 * time.Second

// mayLackEdit reports whether the step that the flow of s lacks may be new, and not removed.
func (t *task) mayLackEdit(s *flow.Step) bool {
	if t.r.sideLog && t.at.pauses == 0 {
		return false // it has been at its step before, or is redriven or replayed with its old steps
	}
	edited := t.r.d.Edits(s.UID).Last.After(t.in.due)
	// The edit may have come since the task took its table.
	return time.Since(t.in.due) < editLag && (!edited || t.view != t.r.d.tables.Current())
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
	case errors.Is(err, errors.ErrUnsupported), errors.Is(err, sidelog.ErrBesideOlderRelease):
		return outcome{verdict: stepMoved, step: to}
	}
	return outcome{verdict: backendAway}
}

// isElsewhere reports whether the step that a waiting event is for has another number now. The log of a step
// that was removed has little time left: such an event leaves it before it is due.
func (r *runner) isElsewhere(rec *backend.Delivery) bool {
	s := r.d.tables.Current().Step(r.uid)
	if s == nil {
		return false
	}
	to, _ := s.For(flow.RecordedSteps(&rec.Record))
	return to != s
}
