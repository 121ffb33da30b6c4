package workflows

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/limits"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// This file retries a workflow's calls. Each call has its own retry state, which is saved inside the run. The state of the call that is due
// first is also copied to the record's retry header (flow.Progress), where the retry timer and operators can see it.

// tried returns the retry state of an effect.
func (w *activation) tried(e *workflow.Effect) flow.Tried {
	a := w.run.Attempts(e)
	return flow.Tried{Tried: egress.Tried{Attempts: a.Counted, NotBefore: a.Due}, UncountedSince: a.UncountedSince}
}

// intentNumber returns the number of an attempt's intent, the marker that keeps an unrepeatable call from being executed twice. Normally
// all attempts share intent 0, so the server acts on at most one. If the task's Retries allow repeats, each attempt has its own.
func intentNumber(e *workflow.Effect, tried flow.Tried) int {
	if e.Retries == nil || e.OnceWins {
		return 0
	}
	return tried.Attempts
}

// nextAttempt returns when to retry a finished call, or nil if its outcome is final and goes to the workflow.
func (w *activation) nextAttempt(c *call) *engine.Retry {
	w.cutOffIfCancelled(c)
	if c.result.Err == nil {
		return nil
	}
	r := &engine.Retry{Tried: w.tried(c.effect)}
	switch since, atWork := w.isStillAtWork(c); {
	case errors.Is(c.result.Err, egress.ErrNoPlace) && isStoreDown(c.result.Err): // retry without limit while the payload store is down
		need := "to make a call that has a reference, or whose answer may come late"
		if c.intent.Waits() {
			need = engine.IntentNeed
		}
		if !c.abandoned { // otherwise we have interrupted the store ourselves
			w.rt.Logger.SayStoreAway(w.step.UID, need, c.result.Err)
		}
		r.Tried.UncountedSince = cmp.Or(r.Tried.UncountedSince, time.Now())
		r.Pause = min(max(time.Since(r.Tried.UncountedSince)/2, engine.ShortWait), maxStorePause)
		r.Tried.NotBefore = time.Now().Add(r.Pause)
		return r
	case atWork:
		return engine.WhileAtWork(w.step, r, since, w.rt.now()).Retry
	case !w.mayTryAgain(c):
		return nil
	}
	res := c.result
	if c.effect.Retries != nil { // the task sets its own Retries, so count a server's "busy" response as an attempt too
		res.Busy = errors.Is(res.Err, egress.ErrNoPlace)
	}
	if r = engine.AfterCall(c.policy(), r.Tried, res); r.Final {
		return nil
	}
	return r
}

// maxStorePause is the longest pause of a call that waits for the payload store.
const maxStorePause = 30 * time.Second

func isStoreDown(err error) bool {
	return errors.Is(err, event.ErrPayloadUnavailable) || errors.Is(err, waits.ErrLinkUnknown)
}

// mayTryAgain reports whether to retry a failed call without telling the workflow. If the task sets Retries, that decides. Otherwise we
// retry if the failure is typical of a restarting server, and the workflow has no catch block for it.
func (w *activation) mayTryAgain(c *call) bool {
	e, res := c.effect, c.result
	untouched := engine.NotSent(res) || res.Status == http.StatusTooManyRequests // only then is it certain that the server did nothing
	switch {
	case errors.Is(res.Err, egress.ErrNoPlace):
		return true
	case c.abandoned:
		return false
	case e.Retries != nil && c.flow() == "": // e.Retries is ignored when calling a flow, which would only repeat its answer
		return untouched || !e.OnceWins && c.outcome.MayPass()
	case untouched, !e.Once && (egress.ServerGone(res) || res.Status == http.StatusServiceUnavailable):
		dealsWith := e.Guarded
		if e.Guarded {
			w.withRun(func() { dealsWith = w.run.DealsWith(e, c.outcome, w.rt.now) })
		}
		return !dealsWith
	}
	return false
}

// policy returns the workflow's delivery policy, overridden by the fields set in the call's Retries.
func (c *call) policy() egress.Policy {
	p, own := c.step.Policy, cmp.Or(c.effect.Retries, new(workflow.Retries))
	if own.Retry != nil {
		p.Retry = *own.Retry
	}
	switch own.BackoffPolicy {
	case "linear":
		p.Backoff = egress.Linear
	case "exponential":
		p.Backoff = egress.Exponential
	}
	if own.BackoffDelay != nil {
		p.Delay = cmp.Or(*own.BackoffDelay, egress.NoDelay)
	}
	if own.BackoffMax != nil {
		p.MaxDelay = *own.BackoffMax
	}
	p.RetryAfterMax = cmp.Or(own.RetryAfterMax, p.RetryAfterMax, new(limits.MaxRetryAfter))
	return p
}

// isStillAtWork reports whether the server is still busy with an earlier attempt at this call, and since when. We assume so if an attempt
// had an unknown outcome, such as a timeout, and a later attempt gets a 409. The workflow must not see that 409. It might retry with a new
// Idempotency-Key, and the server would do the work twice.
func (w *activation) isStillAtWork(c *call) (since time.Time, is bool) {
	if c.flow() != "" || c.step.Workflow.Targets[c.effect.Target].Target.NoKey {
		return since, false
	}
	if c.result.Resent || engine.OutcomeUnknown(c.result) {
		w.run.Doubt(c.effect)
	}
	if c.result.Status != http.StatusConflict {
		return since, false
	}
	return w.run.Conflict(c.effect, w.rt.now())
}

// tryAgain records a failed attempt in the run, along with the time of the retry.
func (w *activation) tryAgain(c *call, r *engine.Retry) {
	a := w.run.Attempts(c.effect)
	if r.Tried.Attempts == a.Counted && !egress.FoundNoPlace(&c.result) {
		a.Uncounted++
	}
	a.Counted, a.UncountedSince, a.Due = r.Tried.Attempts, r.Tried.UncountedSince.UTC(), r.Tried.NotBefore.UTC().Truncate(time.Millisecond) // truncated to match the stored precision
	w.run.SetAttempts(c.effect, a)
	w.lastFailure = c.result
}

// nextDue returns the next call to retry, and when the run should wake for it. Retries that are due at nearly the same time share
// one wake-up.
func (w *activation) nextDue() (first *workflow.Effect, wake time.Time) {
	due := func(e *workflow.Effect) time.Time { return w.run.Attempts(e).Due }
	soonest := due(slices.MinFunc(w.notDue, func(a, b *workflow.Effect) int { return due(a).Compare(due(b)) }))
	for _, e := range w.notDue {
		if due(e).Sub(soonest) <= min(engine.ShortWait, max(0, time.Until(soonest))) {
			if first = cmp.Or(first, e); due(e).After(wake) {
				wake = due(e)
			}
		}
	}
	return first, wake
}

// wakeTime returns the earlier of the run's own timer and its next retry, or the zero time if it has neither.
func (w *activation) wakeTime(step workflow.Step) time.Time {
	if len(w.notDue) == 0 {
		return step.Wake
	}
	_, due := w.nextDue()
	return sidelog.Older(step.Wake, due)
}

// tryLater suspends the run until one of its effects can be retried or its timer fires.
func (w *activation) tryLater(step workflow.Step) engine.Outcome {
	for _, e := range step.Effects {
		if o, is := w.unstored[e]; is {
			w.tasks, o.Retry = []string{e.Task}, &engine.Retry{Pauses: w.pauses}
			return w.suspend(o)
		}
	}
	e, _ := w.nextDue()
	r := &engine.Retry{Tried: w.tried(e)}
	w.tasks, r.Tried.Last, r.Tried.NotBefore = []string{e.Task}, w.lastFailure, w.wakeTime(step)
	return w.suspend(engine.Outcome{Verdict: engine.AttemptFailed, Retry: r})
}

// triedAttribute holds the attempt count of a waiting run that an older release stored (format 4). It is read but no longer written.
const triedAttribute = "sidesteptried"

// restoreAttempts merges the retry state from the task's record into a run that was just restored.
func (w *activation) restoreAttempts() {
	at := w.At()
	shared := workflow.Attempts{Counted: at.Tried.Attempts, UncountedSince: at.Tried.UncountedSince}
	if count, since, has := strings.Cut(at.Event.Get(triedAttribute), " "); has {
		shared.Counted, _ = strconv.Atoi(count)
		if ms, _ := strconv.ParseInt(since, 10, 64); ms > 0 {
			shared.UncountedSince = time.UnixMilli(ms)
		}
	}
	if shared != (workflow.Attempts{}) {
		w.run.AdoptAttempts(shared)
	}
	if w.lastFailure = at.Tried.Last; !at.Tried.None() && at.Tried.NotBefore.IsZero() { // an operator requested an immediate retry
		w.run.Hurry()
	}
}
