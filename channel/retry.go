package channel

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// Whether there is another attempt with an event, when, and if not why, is decided here alone:
//
//	beforeAttempt  make it, wait for it, or give up
//	afterAttempt   count a failed one, unless the target was busy, and set when the next may be made
//	afterConflict  wait, without counting, while an earlier attempt is still at work
//	maxAttempts    how many there are at most: every limit on them goes there
//
// The delivery spec is read here, and in egress/backoff.go: how long pauses are, and which answers
// are worth another attempt.
//
// An attempt that a busy target refuses does not count, for up to uncountedMost. After that it does:
// the target may answer others and never take this event, which then reaches the dead letter sink.
// A target that answers nobody is gone rather than busy, and each attempt counts: egress tells
// them apart by busyNotGone in limiter.go.
const (
	uncountedMost     = 10 * time.Minute
	uncountedPause    = 100 * time.Millisecond
	uncountedPauseMax = 10 * time.Second
)

// maxAttempts returns how many attempts the event gets at a destination of s: at the step, or at an address
// that its answer goes to.
func (at *legState) maxAttempts(s *flow.Step) int { return s.Policy.Retry + 1 }

// timeout returns how long one attempt at a destination of s may take.
func (d *Dispatcher) timeout(s *flow.Step) time.Duration {
	if s.Policy.Timeout == 0 {
		return d.AttemptTimeout
	}
	return s.Policy.Timeout
}

// noMoreAttempts reports whether the task has made all attempts on its leg, or the last answer is
// not worth another attempt.
func (at *legState) noMoreAttempts(s *flow.Step, tried *flow.Tried) bool {
	return tried.Attempts > 0 && (tried.Attempts >= at.maxAttempts(s) || !egress.Retryable(tried.Last))
}

// beforeAttempt is undecided if there is an attempt to be made now. Else the outcome is to wait for it, or to
// give up on the destination. A dead letter has nowhere else to go: it is tried for as long as it takes.
func (at *legState) beforeAttempt(s *flow.Step) outcome {
	tried := at.tried
	switch none, pause := at.noMoreAttempts(s, &tried), time.Until(tried.NotBefore); {
	case none && at.leg == ToStep && succeededAnyway(s, tried.Last):
		return unusableAnswer(tried.Last) // as a pod saw it, which cannot know
	case none && at.leg == ToStep:
		return failedAt("", tried.Last)
	case none && at.leg == ToReply:
		return failedAt(s.Reply.Target.Destination(), tried.Last)
	case pause > 0:
		return waitFor(action{wait: pause, stuck: none})
	}
	return outcome{}
}

// retry is a failed attempt, counted.
type retry struct {
	tried  flow.Tried
	pauses int
	pause  time.Duration // until the next attempt
	final  bool          // there is none
	reason SpillReason
}

// afterAttempt counts a failed attempt, and says when the next one may be made.
func (at *legState) afterAttempt(s *flow.Step, res egress.Result) outcome {
	r := &retry{tried: at.tried, pauses: at.pauses, reason: reasonOf(res)}
	tried, uncounted := &r.tried, at.uncounted(s, res)
	if uncounted && tried.UncountedSince.IsZero() {
		tried.UncountedSince = time.Now()
	}
	if uncounted = uncounted && time.Since(tried.UncountedSince) < uncountedMost; !uncounted {
		tried.Attempts++
		tried.Last = res
		tried.Last.Attempts = tried.Attempts
	}
	switch {
	case uncounted:
		r.pause = pauseUncounted(&s.Policy, time.Since(tried.UncountedSince), res.RetryAfter)
	case !at.noMoreAttempts(s, tried):
		r.pause = s.Policy.Pause(tried.Attempts, res.RetryAfter)
	case at.leg != ToDeadLetter:
		r.final = true
	default:
		tried.Attempts = max(tried.Attempts, at.maxAttempts(s))
		r.pauses++
		r.pause = max(stuckPause(r.pauses, sinkPauseMax), res.RetryAfter)
	}
	tried.NotBefore = time.Now().Add(r.pause)
	return outcome{verdict: attemptFailed, retry: r}
}

// errStillAtWork marks the 409 that follows an attempt with an unknown outcome. A stored error keeps only its text.
var errStillAtWork = fmt.Errorf("%w: status 409, as an earlier attempt may still be at work", egress.ErrStatus)

// afterConflict is afterAttempt for a 409 to a request with an Idempotency-Key. If an earlier attempt has an unknown outcome, that
// is how the target says that it still works on the key. again: another process may have made such an attempt.
func (at *legState) afterConflict(s *flow.Step, res egress.Result, again bool) outcome {
	tried := at.tried
	switch last := tried.Last; {
	case last.Err != nil && last.Err.Error() == errStillAtWork.Error():
	case again || res.Resent || outcomeUnknown(last):
		tried.UncountedSince = time.Now()
	default:
		return at.afterAttempt(s, res)
	}
	if res.Err = errStillAtWork; time.Since(tried.UncountedSince) >= workflow.Patience {
		return at.afterAttempt(s, res)
	}
	tried.Last = res
	return whileAtWork(s, &retry{tried: tried, pauses: at.pauses}, tried.UncountedSince)
}

// whileAtWork completes r as an attempt that does not count, as the target has said since some time that it works on the key.
func whileAtWork(s *flow.Step, r *retry, since time.Time) outcome {
	r.pause, r.reason = min(pauseUncounted(&s.Policy, time.Since(since), 0), workflow.Patience-time.Since(since)), Failed
	r.tried.NotBefore, r.tried.UncountedSince = time.Now().Add(r.pause), cmp.Or(r.tried.UncountedSince, since)
	return outcome{verdict: attemptFailed, retry: r}
}

// outcomeUnknown reports whether the target may be working on a request that has failed: the connection broke or the time ran out,
// here or at a proxy.
func outcomeUnknown(res egress.Result) bool {
	switch res.Status {
	case 0:
		fault := (*workflow.Error)(nil)
		return res.Err != nil && !notSent(res) && !errors.Is(res.Err, egress.ErrNoPlace) && !errors.As(res.Err, &fault) &&
			!strings.Contains(res.Err.Error(), egress.ErrDial.Error()) // after it was stored
	case http.StatusServiceUnavailable: // mostly the target's own refusal; these are the words of Envoy
		return bytes.Contains(res.Body, []byte("reset before headers"))
	}
	return mayBeFromProxy(res)
}

// reasonOf returns the spill reason for a failed attempt.
func reasonOf(res egress.Result) SpillReason {
	var timeout interface{ Timeout() bool }
	switch {
	case res.Busy:
		return Overloaded
	case res.Status != 0:
		return Failed
	case errors.As(res.Err, &timeout) && timeout.Timeout():
		return TimedOut
	default:
		return Refused
	}
}

// uncounted reports whether a failed attempt need not count: the target was busy, or could not be
// reached by the only attempt there is.
func (at *legState) uncounted(s *flow.Step, res egress.Result) bool {
	switch {
	case s.Unrepeatable && at.maxAttempts(s) == 1 && at.leg == ToStep && notSent(res):
		// Nothing was sent: the only attempt that such a step gets was not used.
	case !res.Busy:
		return false
	case s.Unrepeatable && at.leg != ToDeadLetter && unanswered(res), s.Unrepeatable && at.leg == ToStep && mayBeFromProxy(res):
		return false // busy or not, the target may have got the event, and is not to get it twice
	}
	return true
}

// pauseUncounted returns the pause after an attempt that does not count. It grows with the time
// since the first of them, by half of it.
func pauseUncounted(p *egress.Policy, since, retryAfter time.Duration) time.Duration {
	pause := min(max(since/2, uncountedPause), uncountedPauseMax)
	if p.RetryAfterMax != nil {
		pause = max(pause, min(retryAfter, *p.RetryAfterMax))
	}
	return pause + rand.N(pause/4)
}

// succeededAnyway reports whether an attempt counts as a success although it failed: the step said
// 2xx, only its answer is unusable, and the subscription has no use for answers.
func succeededAnyway(s *flow.Step, res egress.Result) bool {
	return s.Reply == nil && !s.JoinsAnswer() && res.Err != nil && res.Status >= http.StatusOK && res.Status < http.StatusMultipleChoices
}

// unusableAnswer is the outcome of an attempt that has succeeded anyway.
func unusableAnswer(res egress.Result) outcome {
	return outcome{verdict: answered, unusable: &res}
}

// unanswered reports whether a call was sent, and its outcome is unknown.
func unanswered(res egress.Result) bool {
	return res.Status == 0 && !errors.Is(res.Err, egress.ErrDial)
}

// notSent reports whether the step has certainly not got the event.
func notSent(res egress.Result) bool {
	return errors.Is(res.Err, egress.ErrDial) || errors.Is(res.Err, egress.ErrNotSent)
}

// mayBeFromProxy reports whether a status may stand for a call without an answer: a proxy sends it also if the step
// has done its work and then dropped the connection.
func mayBeFromProxy(res egress.Result) bool {
	switch res.Status {
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return !notSent(res)
	}
	return false
}

// withoutWaitForStore turns an answer that the payload store did not take into a failed attempt. To wait for the
// store would call the step again and again.
func withoutWaitForStore(res egress.Result) egress.Result {
	if !storeDown(res) || res.Status == 0 && !errors.Is(res.Err, egress.ErrReplyNotStored) {
		return res
	}
	err := fmt.Errorf("%w: the payload store is full or away", egress.ErrReplyNotStored)
	return egress.Result{Status: http.StatusOK, Body: []byte(err.Error()), Err: err}
}

// storeDown reports whether an attempt failed because of the payload store, and so says nothing
// about the destination: the event's data could not be read, or the answer's not be written.
func storeDown(r egress.Result) bool { return errors.Is(r.Err, event.ErrPayloadUnavailable) }
