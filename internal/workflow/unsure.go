package workflow

import "time"

// A server may still be processing a call whose outcome is unknown. It then answers a retry with the same idempotency key with
// 409, which is not the call's real result. So a run marks such calls as unsure for as long as they keep their key.

// Patience is how long a call that the server may still be processing is retried after its first 409.
const Patience = time.Minute

// Doubt records that the outcome of an attempt at e is unknown.
func (r *Run) Doubt(e *Effect) {
	if e.frame.effect == e {
		e.frame.Unsure = true
	}
}

// DoubtAll records that another process may have advanced the run until the given time. Its calls are unknown and may still be in
// progress, so every call that the run starts until Patience after that time is marked as unsure.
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
