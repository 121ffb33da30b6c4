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

// All retry decisions are made in this file:
//
//	BeforeAttempt  decides whether to send now, wait, or give up
//	AfterAttempt   counts a failed attempt, unless the target was busy, and schedules the next one
//	afterConflict  waits, without using up attempts, while the target is still processing an earlier attempt
//	maxAttempts    returns the attempt limit; any new limit belongs there
//
// The pauses between attempts, and which responses are retryable, come from egress/backoff.go.
//
// When a busy target refuses a call, that does not use up an attempt. This grace ends after maxUncounted, so that an event that is always
// refused still reaches the dead letter sink. There is no grace for a target that answers no requests at all: it is down, not busy (see
// busyNotGone in egress/limiter.go). Waiting in our own queue for the target never uses up an attempt.
const (
	maxUncounted      = 10 * time.Minute
	uncountedPause    = 100 * time.Millisecond
	maxUncountedPause = 10 * time.Second
)

// handshakeGrace is how long failed TLS handshakes use up no attempts. The server is there and has not seen the event. The time is short,
// because waiting does not mend a wrong certificate.
const handshakeGrace = 5 * time.Second

// maxAttempts returns the attempt limit for each destination of s, such as the step itself or its reply address.
func (at *LegState) maxAttempts(s *flow.Step) int { return s.Policy.Retry + 1 }

// noMoreAttempts reports whether the attempts at the current destination are used up, or the last result is not retryable.
func (at *LegState) noMoreAttempts(s *flow.Step, tried *flow.Tried) bool {
	return tried.Attempts > 0 && (tried.Attempts >= at.maxAttempts(s) || !egress.Retryable(tried.Last) || at.hadOnlyCall(s, tried))
}

// isUnrepeatable reports whether the destination of a leg must not be called twice for one event.
func isUnrepeatable(s *flow.Step, leg flow.Leg) bool {
	switch leg {
	case flow.ToReply:
		return s.Reply != nil && s.Reply.Unrepeatable
	case flow.ToDeadLetter:
		return s.DeadLetter != nil && s.DeadLetter.Unrepeatable
	}
	return leg == flow.ToStep && s.Unrepeatable
}

// overridesRetry reports whether the current destination is unrepeatable, and Policy.Retry was not chosen for it.
func (at *LegState) overridesRetry(s *flow.Step) bool {
	return isUnrepeatable(s, at.Leg) && (at.Leg != flow.ToStep || s.StockRetry)
}

// hadOnlyCall reports whether the current destination may have acted on the event, and must not get it again despite Policy.Retry.
func (at *LegState) hadOnlyCall(s *flow.Step, tried *flow.Tried) bool {
	return tried.Attempts > 0 && at.overridesRetry(s) && mayHaveActed(tried.Last)
}

// mayHaveActed reports whether the target may have done its work. Errors are also compared by text, as they lose their type in a record.
func mayHaveActed(res egress.Result) bool {
	isCause := func(err error) bool {
		return errors.Is(res.Err, err) || res.Err != nil && strings.Contains(res.Err.Error(), err.Error())
	}
	return res.Status != http.StatusTooManyRequests && !isCause(egress.ErrDial) && !isCause(egress.ErrNotSent) && !isCause(event.ErrPayloadGone)
}

// BeforeAttempt returns Undecided if an attempt should be made now. Otherwise the outcome is a wait or a permanent failure.
// Sending a dead letter is retried forever, unless its sink is unrepeatable: see toDeadLetter.
func (at LegState) BeforeAttempt(s *flow.Step) Outcome {
	tried := at.Tried
	switch none, pause := at.noMoreAttempts(s, &tried), time.Until(tried.NotBefore); {
	case none && at.Leg == flow.ToStep && succeededAnyway(s, tried.Last):
		// The step responded 2xx with an invalid answer, which its pod reported as a failure. The flow does not need that answer, so treat
		// the call as a success.
		return unusableAnswer(tried.Last)
	case none && at.Leg == flow.ToStep:
		return FailedAt("", tried.Last)
	case none && at.Leg == flow.ToReply:
		return FailedAt(s.Reply.Target.Destination(), tried.Last)
	case pause > 0:
		return waitFor(action{wait: pause, stuck: none})
	}
	return Outcome{}
}

// Retry is the retry state after a failed attempt.
type Retry struct {
	Tried  flow.Tried
	Pauses int
	Pause  time.Duration // the delay before the next attempt
	Final  bool          // true if no attempt follows
	reason flow.SpillReason
}

// AfterAttempt counts a failed attempt and schedules the next one.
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
	case at.Leg != flow.ToDeadLetter, at.hadOnlyCall(s, tried):
		r.Final = true
	default:
		tried.Attempts = max(tried.Attempts, at.maxAttempts(s))
		r.Pauses++
		r.Pause = max(StuckPause(r.Pauses, maxSinkPause), res.RetryAfter)
	}
	tried.NotBefore, tried.Final = time.Now().Add(r.Pause), r.Final
	return Outcome{Verdict: AttemptFailed, Retry: r}
}

// AfterCall is like AfterAttempt, for a call that a subsystem makes with its own retry policy.
func AfterCall(p egress.Policy, tried flow.Tried, res egress.Result) *Retry {
	return LegState{Leg: flow.ToStep, Tried: tried}.AfterAttempt(&flow.Step{Subscription: &flow.Subscription{Policy: p}}, res).Retry
}

// Patience is how long a 409 is retried while the target may still be processing an earlier attempt.
const Patience = time.Minute

// errStillAtWork marks a 409 that probably means that the target is still processing an earlier attempt. Compare it by text, because
// errors lose their type when they are stored.
var errStillAtWork = fmt.Errorf("%w: status 409, as an earlier attempt may still be at work", egress.ErrStatus)

// afterConflict handles a 409 response to a request with an Idempotency-Key. If we never saw an earlier attempt finish, the 409 probably
// means that the target is still working on it. We then retry for up to Patience without using up attempts. Pass again=true if another
// process may have made an earlier attempt.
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

// WhileAtWork schedules a retry in r for a target that is still processing an earlier attempt. The retry does not count against the retry
// limit. "since" is when the target first said that it was still processing.
func WhileAtWork(s *flow.Step, r *Retry, since, now time.Time) Outcome {
	r.Pause, r.reason = min(pauseUncounted(&s.Policy, now.Sub(since), 0), Patience-now.Sub(since)), flow.Failed
	r.Tried.NotBefore, r.Tried.UncountedSince = now.Add(r.Pause), cmp.Or(r.Tried.UncountedSince, since)
	return Outcome{Verdict: AttemptFailed, Retry: r}
}

// OutcomeUnknown reports whether the target may still be processing a request that timed out or was cut off, here or at a proxy.
func OutcomeUnknown(res egress.Result) bool {
	switch res.Status {
	case 0:
		return res.Err != nil && !NotSent(res) && !errors.Is(res.Err, egress.ErrNoPlace) && problemOf(res) == "" &&
			!strings.Contains(res.Err.Error(), egress.ErrDial.Error()) // compare by text, because an error read from a record has lost its type
	case http.StatusServiceUnavailable: // a 503 is a definite refusal, except when Envoy reports a connection reset
		return bytes.Contains(res.Body, []byte("reset before headers"))
	}
	return mayBeFromProxy(res)
}

// ReasonOf classifies a failed attempt as overloaded, failed, timed out or refused.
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

// uncounted reports whether a failed attempt is exempt from the retry limit. That is normally so if the target was only busy.
func (at *LegState) uncounted(s *flow.Step, res egress.Result) bool {
	switch {
	case isUnrepeatable(s, at.Leg) && (at.maxAttempts(s) == 1 || at.overridesRetry(s)) && (NotSent(res) || res.Status == http.StatusTooManyRequests):
		// This at-most-once destination has a single attempt. Do not spend it on a request that was never sent, or was refused with 429.
	case errors.Is(res.Err, egress.ErrHandshake) && (at.Tried.UncountedSince.IsZero() || time.Since(at.Tried.UncountedSince) < handshakeGrace):
	case !res.Busy:
		return false
	case s.Unrepeatable && at.Leg != flow.ToDeadLetter && unanswered(res), isUnrepeatable(s, at.Leg) && (unanswered(res) || mayBeFromProxy(res)):
		// Count the attempt: the target may have received the event, and an uncounted retry could deliver the event twice.
		return false
	}
	return true
}

// pauseUncounted returns the pause after a failure that does not count against the retry limit, such as a refusal by a busy target. The
// pause is half the time for which the attempts have been failing, within fixed bounds.
func pauseUncounted(p *egress.Policy, since, retryAfter time.Duration) time.Duration {
	pause := min(max(since/2, uncountedPause), maxUncountedPause)
	if p.RetryAfterMax != nil {
		pause = max(pause, min(retryAfter, *p.RetryAfterMax))
	}
	if p.NoJitter {
		return pause
	}
	return pause + rand.N(pause/4)
}

// succeededAnyway reports whether a failed attempt counts as a success: the step returned 2xx, and its invalid answer is not needed.
func succeededAnyway(s *flow.Step, res egress.Result) bool {
	return s.Reply == nil && !s.JoinsAnswer() && res.Err != nil && res.Status >= http.StatusOK && res.Status < http.StatusMultipleChoices
}

// unusableAnswer returns the outcome for a step that responded 2xx with an invalid answer that the flow does not need. This counts as a
// success.
func unusableAnswer(res egress.Result) Outcome {
	return Outcome{Verdict: Answered, Unusable: &res}
}

// unanswered reports whether a call was sent, and its outcome is unknown.
func unanswered(res egress.Result) bool {
	return res.Status == 0 && !errors.Is(res.Err, egress.ErrDial)
}

// NotSent reports whether the request definitely did not reach the step.
func NotSent(res egress.Result) bool {
	return errors.Is(res.Err, egress.ErrDial) || errors.Is(res.Err, egress.ErrNotSent)
}

// mayBeFromProxy reports whether the status may come from a proxy that lost its connection after the step had done its work.
func mayBeFromProxy(res egress.Result) bool {
	switch res.Status {
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return !NotSent(res)
	}
	return false
}

// withoutWaitForStore is for steps that must not be called twice. When the payload store cannot take an answer, a task normally waits for
// the store and repeats the call. This function turns that result into an ordinary failed attempt.
func withoutWaitForStore(res egress.Result) egress.Result {
	if !storeDown(res) || res.Status == 0 && !errors.Is(res.Err, egress.ErrReplyNotStored) {
		return res
	}
	err := fmt.Errorf("%w: the payload store is full or away", egress.ErrReplyNotStored)
	return egress.Result{Status: http.StatusOK, Body: []byte(err.Error()), Err: err}
}

// storeDown reports whether an attempt failed because the payload store was unavailable.
func storeDown(r egress.Result) bool { return errors.Is(r.Err, event.ErrPayloadUnavailable) }
