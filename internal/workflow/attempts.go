package workflow

import "time"

// Attempts is the retry state of an Effect, such as an HTTP call. The run only stores it; the caller counts and picks the backoff.
type Attempts struct {
	Counted int `json:"counted,omitempty"`
	// Uncounted is the number of attempts that found the server busy, and so do not count against the retry limit.
	Uncounted int `json:"uncounted,omitempty"`
	// UncountedSince is the time of the first uncounted attempt.
	UncountedSince time.Time `json:"uncountedSince,omitzero"`
	// Due is the earliest time for the next attempt.
	Due time.Time `json:"due,omitzero"`
}

// Attempts returns the retry state of e.
func (r *Run) Attempts(e *Effect) (a Attempts) {
	if f := e.frame; f.effect == e && f.Attempts != nil {
		a = *f.Attempts
	}
	return a
}

// SetAttempts replaces the retry state of e. The state is cleared when the effect ends or the run fails.
func (r *Run) SetAttempts(e *Effect, a Attempts) {
	if e.frame.effect == e {
		e.frame.Attempts = &a
		if r.tapeEffect(opAttempts, e) {
			r.tape.json(a)
		}
	}
}

// tapedAttempts is how a call's retry state is recorded for replay, after the opcode opAttempts. Run.Refresh is recorded as a flag here,
// because older releases could not replay a new opcode.
type tapedAttempts struct {
	Attempts
	Refresh bool `json:"refresh,omitempty"`
}

// Refresh reports whether the next Advance will rebuild the call e, because e contains a timestamp that is over a second old. A call that
// a server may have seen is never rebuilt, since it would reuse its idempotency key. e must not be in flight.
func (r *Run) Refresh(e *Effect) bool {
	f := e.frame
	f.stale = f.Dated != 0 && r.now.Sub(f.Dated.time()) > time.Second && f.Attempts == nil && !f.Unsure
	if f.stale && r.tapeEffect(opAttempts, e) {
		r.tape.json(tapedAttempts{Refresh: true})
	}
	return f.stale
}

// AdoptAttempts migrates a run from stored format 4, which kept one retry count for the whole run. It copies the given count to
// every pending effect. It does nothing if some effect already has its own retry state.
func (r *Run) AdoptAttempts(a Attempts) {
	has := false
	r.state.Root.walk(func(f *frame) { has = has || f.Attempts != nil })
	r.state.Root.walk(func(f *frame) {
		if !has && f.Arguments != nil && f.Promise == nil {
			f.Attempts = new(a)
		}
	})
}

// Hurry cancels the backoff of all effects, so that they can be retried immediately.
func (r *Run) Hurry() {
	r.state.Root.walk(func(f *frame) {
		if f.Attempts != nil {
			f.Attempts.Due = time.Time{}
		}
	})
}

// Retried returns how many times the innermost try around e has retried. Only the goroutine that owns the run may call it.
func (e *Effect) Retried() int {
	if e.try == nil || len(e.try.frame.Children) == 0 {
		return 0
	}
	return e.try.frame.Children[0].Round
}
