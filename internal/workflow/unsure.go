package workflow

import "time"

// A call is "unsure" if the server may still be processing an earlier attempt at it. The server then answers a retry with 409, which means
// "still busy" and is not the call's result. The call stops being unsure only when it gets a new idempotency key.

// Patience is how long to keep retrying after the first 409, if the server may still be processing an earlier attempt.
const Patience = time.Minute

// Doubt records that the outcome of an attempt at e is unknown.
func (r *Run) Doubt(e *Effect) {
	if e.frame.effect == e {
		e.frame.Unsure = true
	}
}

// DoubtAll tells the run that another process may have been executing it until the given time. A server that is still handling a call from
// that process answers our duplicate with 409. So calls that start no later than Patience after that time will retry on 409.
func (r *Run) DoubtAll(before time.Time) {
	r.state.UnsureUntil = max(r.state.UnsureUntil, momentOf(before.Add(Patience)))
}

// IsUnsure reports whether the run has a call that a server may still be processing.
func (r *Run) IsUnsure() (unsure bool) {
	r.state.Root.walk(func(f *frame) { unsure = unsure || f.Unsure })
	return unsure
}

// Conflict records that the call e got a 409. It returns the time of the first 409, and whether to retry. We retry, for up to Patience,
// only if the server may still be processing an earlier attempt.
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
