package engine

import (
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// A paused subscription reads neither its log nor its side logs. Its events stay there, and other subscriptions are unaffected:
//
//	on pause       the runner stops fetching, finishes running attempts, saves other events' progress, and unsubscribes (runner.suspend)
//	while paused   earlier steps store their answers in the paused step's log, and do not call it directly (Step.MayPassTo)
//	on resume      a new runner starts
//
// A subscription is also treated as paused while another process delivers to it (Subscription.Elsewhere), and while its dead
// letter storage is full (package letters).

// HeldPurpose names the side log to which a paused subscription's events are copied when its log moves to another backend. They are
// delivered when the subscription resumes.
const HeldPurpose = sidelog.Paused

// errPaused cancels a queued request at a pause or a shutdown. It wraps ErrStopped, so that observers do not count a failure.
var errPaused = fmt.Errorf("its step is paused, or this process no longer calls it: %w", flow.ErrStopped)

// suspend gracefully stops a runner whose subscription is paused or reassigned to another process. eng.mu must be held.
func (r *runner) suspend() {
	if r.suspended.Swap(true) {
		return
	}
	for _, r := range r.all() {
		r.suspended.Store(true)
		r.endFetch()
		r.endQueue(errPaused)
		r.wake()
	}
}

// pauseFull pauses a subscription whose dead letter storage is full. If the given error is nil, it resumes the subscription.
func (eng *Engine) pauseFull(uid string, why *letters.DeadLettersError) error {
	eng.mu.Lock()
	defer eng.mu.Unlock()
	was, _ := eng.full[uid].(*letters.DeadLettersError)
	if eng.closed || (was == nil) == (why == nil) && (why == nil || (was.Bytes == 0) == (why.Bytes == 0)) {
		return nil
	}
	if why == nil {
		delete(eng.full, uid)
	} else {
		eng.full[uid] = why
	}
	if eng.Tables.Current().Step(uid) == nil {
		return nil // the pause takes effect with the next table that contains the step
	}
	_, err := eng.apply(eng.Tables.Current().Table())
	return err
}

// An event that reaches a paused step normally waits in that step's log. If it is too large for the log, it waits in memory, and checks
// every pausedPollInterval whether the step has resumed.
const pausedPollInterval = 10 * time.Second

// atPausedStep handles an event that has reached the paused step s, without calling s.
func (t *task) atPausedStep(s *flow.Step) Outcome {
	switch {
	case t.at.uid == t.r.uid:
		return EndAs(t.endPaused(s))
	case t.at.Travel == flow.Stored && !t.toOwnLog():
		// The event should wait in the paused step's log, but was too large for that log (see CannotBeStored). Wait in memory instead.
		return waitFor(action{wait: pausedPollInterval, stuck: true, stays: true})
	}
	return Outcome{Verdict: MustBeStored}
}

// endPaused ends a task because its step is paused. Normally the record just stays unacked. But that would lose the count of failed
// attempts, so an event that has any is moved to a side log together with that count, if possible.
func (t *task) endPaused(s *flow.Step) flow.Ending {
	if !t.at.Tried.None() && t.in.movable(&t.at) && t.storeWaiting(s, time.Until(t.at.Tried.NotBefore)) == nil {
		return flow.SetAside
	}
	return flow.GivenBack
}
