package engine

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
)

// Whether there is another attempt with an event, when, and if not why, is decided here alone:
//
//	BeforeAttempt  make it, wait for it, or give up
//	AfterAttempt   count a failed one, unless the target was busy, and set when the next may be made
//	afterConflict  wait, without counting, while an earlier attempt is still at work
//	maxAttempts    how many there are at most: every limit on them goes there
//
// The delivery spec is read here, and in egress/backoff.go: how long pauses are, and which answers
// are worth another attempt.
//
// An attempt that a busy target refuses does not count, for up to maxUncounted. After that it does:
// the target may answer others and never take this event, which then reaches the dead letter sink.
// A target that answers nobody is gone rather than busy, and each attempt counts: egress tells
// them apart by busyNotGone in limiter.go. A wait for a place in our own queue never counts.
const (
	maxUncounted      = 10 * time.Minute
	uncountedPause    = 100 * time.Millisecond
	uncountedPauseMax = 10 * time.Second
)

// maxAttempts returns how many attempts the event gets at a destination of s: at the step, or at an address
// that its answer goes to.
func (at *LegState) maxAttempts(s *flow.Step) int { return s.Policy.Retry + 1 }

// noMoreAttempts reports whether the task has made all attempts on its leg, or the last answer is
// not worth another attempt.
func (at *LegState) noMoreAttempts(s *flow.Step, tried *flow.Tried) bool {
	return tried.Attempts > 0 && (tried.Attempts >= at.maxAttempts(s) || !egress.Retryable(tried.Last))
}

// BeforeAttempt is undecided if there is an attempt to be made now. Else the outcome is to wait for it, or to
// give up on the destination. A dead letter has nowhere else to go: it is tried for as long as it takes.
func (at LegState) BeforeAttempt(s *flow.Step) Outcome {
	tried := at.Tried
	switch none, pause := at.noMoreAttempts(s, &tried), time.Until(tried.NotBefore); {
	case none && at.Leg == flow.ToStep && succeededAnyway(s, tried.Last):
		return unusableAnswer(tried.Last) // a pod has reported a failure, as it does not know that nobody needs the answer
	case none && at.Leg == flow.ToStep:
		return FailedAt("", tried.Last)
	case none && at.Leg == flow.ToReply:
		return FailedAt(s.Reply.Target.Destination(), tried.Last)
	case pause > 0:
		return waitFor(action{wait: pause, stuck: none})
	}
	return Outcome{}
}

// Retry is a failed attempt, counted.
type Retry struct {
	Tried  flow.Tried
	Pauses int
	Pause  time.Duration // until the next attempt
	Final  bool          // there is none
	reason flow.SpillReason
}

// AfterAttempt counts a failed attempt, and says when the next one may be made.
func (at LegState) AfterAttempt(s *flow.Step, res egress.Result) Outcome {
	r := &Retry{Tried: at.Tried, Pauses: at.Pauses, reason: ReasonOf(res)}
	tried, uncounted := &r.Tried, at.uncounted(s, res)
	if uncounted && tried.UncountedSince.IsZero() {
		tried.UncountedSince = time.Now()
	}
	if uncounted = uncounted && (time.Since(tried.UncountedSince) < maxUncounted || egress.FoundNoPlace(&res)); !uncounted {
		tried.Attempts++
		tried.Last = res
		tried.Last.Attempts = tried.Attempts
	}
	switch {
	case uncounted:
		r.Pause = pauseUncounted(&s.Policy, time.Since(tried.UncountedSince), res.RetryAfter)
	case !at.noMoreAttempts(s, tried):
		r.Pause = s.Policy.Pause(tried.Attempts, res.RetryAfter)
	case at.Leg != flow.ToDeadLetter:
		r.Final = true
	default:
		tried.Attempts = max(tried.Attempts, at.maxAttempts(s))
		r.Pauses++
		r.Pause = max(StuckPause(r.Pauses, sinkPauseMax), res.RetryAfter)
	}
	tried.NotBefore, tried.Final = time.Now().Add(r.Pause), r.Final
	return Outcome{Verdict: AttemptFailed, Retry: r}
}

// AfterCall is AfterAttempt for a call that a subsystem makes by a policy of its own.
func AfterCall(p egress.Policy, tried flow.Tried, res egress.Result) *Retry {
	return LegState{Leg: flow.ToStep, Tried: tried}.AfterAttempt(&flow.Step{Subscription: &flow.Subscription{Policy: p}}, res).Retry
}

// Patience is for how long a call that may still be at work is repeated after a 409.
const Patience = time.Minute

// errStillAtWork is the error of the 409 that follows an attempt with an unknown outcome. A stored error keeps only its text.
var errStillAtWork = fmt.Errorf("%w: status 409, as an earlier attempt may still be at work", egress.ErrStatus)

// afterConflict is AfterAttempt for a 409 to a request with an Idempotency-Key. If an earlier attempt has an unknown outcome, that
// is how the target says that it still works on the key. again: another process may have made such an attempt.
func (at *LegState) afterConflict(s *flow.Step, res egress.Result, again bool) Outcome {
	tried := at.Tried
	switch last := tried.Last; {
	case last.Err != nil && last.Err.Error() == errStillAtWork.Error():
	case again || res.Resent || OutcomeUnknown(last):
		tried.UncountedSince = time.Now()
	default:
		return at.AfterAttempt(s, res)
	}
	if res.Err = errStillAtWork; time.Since(tried.UncountedSince) >= Patience {
		return at.AfterAttempt(s, res)
	}
	tried.Last = res
	return WhileAtWork(s, &Retry{Tried: tried, Pauses: at.Pauses}, tried.UncountedSince, time.Now())
}

// WhileAtWork completes r as an attempt that does not count, as the target has said since some time that it works on the key.
func WhileAtWork(s *flow.Step, r *Retry, since, now time.Time) Outcome {
	r.Pause, r.reason = min(pauseUncounted(&s.Policy, now.Sub(since), 0), Patience-now.Sub(since)), flow.Failed
	r.Tried.NotBefore, r.Tried.UncountedSince = now.Add(r.Pause), cmp.Or(r.Tried.UncountedSince, since)
	return Outcome{Verdict: AttemptFailed, Retry: r}
}

// OutcomeUnknown reports whether the target may be working on a request that has failed: the connection broke or the time ran out,
// here or at a proxy.
func OutcomeUnknown(res egress.Result) bool {
	switch res.Status {
	case 0:
		return res.Err != nil && !NotSent(res) && !errors.Is(res.Err, egress.ErrNoPlace) && problemOf(res) == "" &&
			!strings.Contains(res.Err.Error(), egress.ErrDial.Error()) // a stored error has only its text
	case http.StatusServiceUnavailable: // mostly the target's own refusal; these are the words of Envoy
		return bytes.Contains(res.Body, []byte("reset before headers"))
	}
	return mayBeFromProxy(res)
}

// ReasonOf returns the spill reason for a failed attempt.
func ReasonOf(res egress.Result) flow.SpillReason {
	var timeout interface{ Timeout() bool }
	switch {
	case res.Busy:
		return flow.Overloaded
	case res.Status != 0:
		return flow.Failed
	case errors.As(res.Err, &timeout) && timeout.Timeout():
		return flow.TimedOut
	default:
		return flow.Refused
	}
}

// uncounted reports whether a failed attempt need not count: the target was busy, or could not be
// reached by the only attempt there is.
func (at *LegState) uncounted(s *flow.Step, res egress.Result) bool {
	switch {
	case s.Unrepeatable && at.maxAttempts(s) == 1 && at.Leg == flow.ToStep && NotSent(res):
		// Nothing was sent: the only attempt that such a step gets was not used.
	case !res.Busy:
		return false
	case s.Unrepeatable && at.Leg != flow.ToDeadLetter && unanswered(res), s.Unrepeatable && at.Leg == flow.ToStep && mayBeFromProxy(res):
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
	if p.NoJitter {
		return pause
	}
	return pause + rand.N(pause/4)
}

// succeededAnyway reports whether an attempt counts as a success although it failed: the step said
// 2xx, only its answer is unusable, and the subscription has no use for answers.
func succeededAnyway(s *flow.Step, res egress.Result) bool {
	return s.Reply == nil && !s.JoinsAnswer() && res.Err != nil && res.Status >= http.StatusOK && res.Status < http.StatusMultipleChoices
}

// unusableAnswer is the outcome of an attempt that has succeeded anyway.
func unusableAnswer(res egress.Result) Outcome {
	return Outcome{Verdict: Answered, Unusable: &res}
}

// unanswered reports whether a call was sent, and its outcome is unknown.
func unanswered(res egress.Result) bool {
	return res.Status == 0 && !errors.Is(res.Err, egress.ErrDial)
}

// NotSent reports whether the step has certainly not got the event.
func NotSent(res egress.Result) bool {
	return errors.Is(res.Err, egress.ErrDial) || errors.Is(res.Err, egress.ErrNotSent)
}

// mayBeFromProxy reports whether a status may stand for a call without an answer: a proxy sends it also if the step
// has done its work and then dropped the connection.
func mayBeFromProxy(res egress.Result) bool {
	switch res.Status {
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return !NotSent(res)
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
