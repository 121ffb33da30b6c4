package workflow

import (
	"errors"
	"math"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// RetryKey is the metadata key that sets Retries for all calls inside a task or document. The innermost setting wins.
const RetryKey = ownPrefix + "retry"

// HasRetries reports whether RetryKey occurs in a definition in JSON (Program.Text).
func HasRetries(text string) bool { return strings.Contains(text, `"`+RetryKey+`":`) }

// Retries holds a call's retry settings, with the same fields as a Knative delivery spec. Unset fields are nil or "".
type Retries struct {
	Retry                                   *int
	BackoffPolicy                           string
	BackoffDelay, BackoffMax, RetryAfterMax *time.Duration
}

func (c *compiler) retries(n node) *Retries {
	if !n.given {
		return nil
	}
	if !n.isObject() {
		n.problem("want fields such as {retry: 5, backoffDelay: PT1S}")
		return nil
	}
	n.only("retry", "backoffPolicy", "backoffDelay", "backoffMax", "retryAfterMax")
	r := &Retries{
		BackoffPolicy: n.get("backoffPolicy").oneOf("exponential", "linear"),
		BackoffDelay:  n.get("backoffDelay").pause(), BackoffMax: n.get("backoffMax").pause(), RetryAfterMax: n.get("retryAfterMax").pause(),
	}
	if count := n.get("retry"); count.given {
		r.Retry = new(count.integer(0, math.MaxInt32))
	}
	if r.BackoffMax != nil && *r.BackoffMax == 0 {
		n.get("backoffMax").problem("want more than no time; backoffDelay: PT0S turns pauses off")
	}
	return r
}

func (n node) pause() *time.Duration {
	if !n.given {
		return nil
	}
	text, _ := values.ScalarText(n.data)
	n.slip(notation.MonthWarning(text))
	d, err := notation.ParseISODuration(text)
	if err != nil || d > MaxLife {
		n.problem("want a duration such as PT0.5S or PT10M, of 366 days at most")
		return nil
	}
	return &d
}

// fault returns the error that a task sees for a failed call, or nil if the call succeeded.
func (o *Outcome) fault() (fault *Error) {
	if !errors.As(o.failure(), &fault) {
		errors.As(o.refusal(399), &fault)
	}
	return fault
}

// MayPass reports whether the failure may be transient and can be retried: no response, 408, 429 or 5xx.
func (o *Outcome) MayPass() bool {
	f := o.fault()
	return f != nil && (f.Type == faults.StandardTypes+"communication" || f.Type == faults.StandardTypes+"timeout") &&
		(f.Status == 408 || f.Status == 429 || f.Status >= 500)
}

// DealsWith reports whether the workflow itself would handle the failure o of the call e: either a catch applies, or another
// branch of a competing fork can still win. Like Advance, DealsWith can be CPU-intensive.
func (r *Run) DealsWith(e *Effect, o Outcome, clock func() time.Time) bool {
	shared := o.fault()
	if e.hasRival || shared == nil {
		return e.hasRival
	}
	fault := *shared
	fault.Instance = e.pointer
	r.startMeter(clock)
	defer r.meter.LeaveGate()
	for at := e.try; at != nil; at = at.scope.try {
		if at.task.body.(tryTask).wouldTake(*at, &fault) {
			return true
		}
	}
	return false
}

// wouldTake reports whether t would catch the fault. It also returns true if the catch's condition fails to evaluate. The run then reaches
// the broken condition and reports it at once.
func (t tryTask) wouldTake(at activation, fault *Error) bool {
	if !t.filter.Matches(fault) {
		return false
	}
	at.scope = at.scope.with(t.as, errorData(fault))
	takes, err := t.catches.holds(&at)
	if err == nil && takes && t.onlyRetries() {
		takes, err = t.retry.holds(&at)
	}
	return takes || err != nil
}
