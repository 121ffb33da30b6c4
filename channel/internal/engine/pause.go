package engine

import (
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// Nothing fetches for a paused subscription, from its log or its side logs. Its events wait there,
// and the other subscriptions of the channel go on:
//
//	Paused --> runner.suspend: fetches no more, finishes running attempts, stores the progress
//	           of the other events, and leaves the group
//	           Step.MayPassTo: chains before it end in its log
//	resumed -> a new runner
//
// A subscription is also treated as paused while another process delivers to it (Subscription.Elsewhere), and
// while its dead letters fill their room (package letters).

// HeldPurpose is the purpose of the side log into which a move between backends carries a paused
// subscription's events. It is read when the subscription resumes.
const HeldPurpose = sidelog.Paused

// errPaused ends the wait for a place at a step that is paused meanwhile. It wraps ErrStopped, so that observers count
// no failure.
var errPaused = fmt.Errorf("its step is paused, or another process calls it: %w", ErrStopped)

// suspend ends a runner whose subscription is paused, or goes to another process. It is called with
// eng.mu held.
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

// pauseFull pauses a subscription whose dead letters fill their room. If why is nil, the subscription goes
// on.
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
		return nil // the pause counts from the next table that has the step
	}
	_, err := eng.apply(eng.Tables.Current().Table())
	return err
}

// pausedAgain is how soon a chain that cannot be stored before a paused step checks that step again.
const pausedAgain = 10 * time.Second

// atPausedStep goes on without calling s, which is paused.
func (t *task) atPausedStep(s *flow.Step) Outcome {
	switch {
	case t.at.uid == t.r.uid:
		return EndAs(t.endPaused(s))
	case t.at.Travel == flow.Stored && !t.toOwnLog():
		return waitFor(action{wait: pausedAgain, stuck: true, stays: true}) // see CannotBeStored
	}
	return Outcome{Verdict: MustBeStored}
}

// endPaused ends a task at the beginning of its chain, whose step is paused.
func (t *task) endPaused(s *flow.Step) flow.Ending {
	if !t.at.Tried.None() && t.in.movable(&t.at) && t.storeWaiting(s, time.Until(t.at.Tried.NotBefore)) == nil {
		return flow.SetAside
	}
	return flow.GivenBack
}
