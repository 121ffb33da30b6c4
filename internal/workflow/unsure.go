package workflow

import "time"

// A call is "unsure" if the server may still be processing an earlier attempt at it. Such a server answers a retry with 409,
// which must not be taken as the call's result. A call stays unsure for as long as it keeps its idempotency key.

// Patience is how long to keep retrying after the first 409, if the server may still be processing an earlier attempt.
const Patience = time.Minute

// Doubt records that the outcome of an attempt at e is unknown.
func (r *Run) Doubt(e *Effect) {
	if e.frame.effect == e {
		e.frame.Unsure = true
	}
}

// DoubtAll warns the run that another process may have executed it until the given time. Servers may still be processing that process's
// calls, and answer ours with 409. So a 409 is retried for every call that starts before that time plus Patience.
func (r *Run) DoubtAll(before time.Time) {
	r.state.UnsureUntil = max(r.state.UnsureUntil, momentOf(before.Add(Patience)))
}

// IsUnsure reports whether the run has a call that a server may still be processing.
func (r *Run) IsUnsure() (unsure bool) {
	r.state.Root.walk(func(f *frame) { unsure = unsure || f.Unsure })
	return unsure
}

// Conflict records a 409 response to e. It returns the time of e's first 409, and whether e should be retried.
func (r *Run) Conflict(e *Effect, now time.Time) (since time.Time, again bool) {
	f := e.frame
	if f.effect != e || !f.Unsure {
		return now, false
	}
	if f.Conflict == 0 {
		f.Conflict = momentOf(now)
	}
	return f.Conflict.time(), now.Sub(f.Conflict.time()) < Patience
}
