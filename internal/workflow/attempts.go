package workflow

import "time"

// Attempts is the retry state of an Effect, such as an HTTP call. The run only stores it; the caller counts and picks the backoff.
type Attempts struct {
	Counted int `json:"counted,omitempty"`
	// Uncounted is the number of attempts that found the server busy, and so do not count against the retry limit.
	Uncounted int `json:"uncounted,omitempty"`
	// UncountedSince is the time of the first attempt that did not count against the retry limit.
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

// SetAttempts stores the retry state of the call e. The run keeps it until the call ends or the run fails.
func (r *Run) SetAttempts(e *Effect, a Attempts) {
	if e.frame.effect == e {
		e.frame.Attempts = &a
		if r.tapeEffect(opAttempts, e) {
			r.tape.json(a)
		}
	}
}

// tapedAttempts is the body of an opAttempts entry in the recording from which a run is replayed. It normally holds a call's retry state.
// With Refresh set, it records a call of Run.Refresh instead; a new opcode for that would break replay on older releases.
type tapedAttempts struct {
	Attempts
	Refresh bool `json:"refresh,omitempty"`
}

// Refresh keeps a delayed call from being sent with an outdated timestamp. If e's arguments use the current time and are over a second old,
// it returns true, and the next Advance evaluates them again. It skips a call that the server may already have seen, because the same
// idempotency key would then arrive with different content. The call must not be in flight.
func (r *Run) Refresh(e *Effect) bool {
	f := e.frame
	f.stale = f.Dated != 0 && r.now.Sub(f.Dated.time()) > time.Second && f.Attempts == nil && !f.Unsure
	if f.stale && r.tapeEffect(opAttempts, e) {
		r.tape.json(tapedAttempts{Refresh: true})
	}
	return f.stale
}

// AdoptAttempts upgrades a run saved in format 4, which had one retry count for the whole run. Every pending call gets a copy of that
// count. A run that already has per-call counts is left alone.
func (r *Run) AdoptAttempts(a Attempts) {
	has := false
	r.state.Root.walk(func(f *frame) { has = has || f.Attempts != nil })
	r.state.Root.walk(func(f *frame) {
		if !has && f.Arguments != nil && f.Promise == nil {
			f.Attempts = new(a)
		}
	})
}

// Hurry ends the backoff of all the run's pending calls, so that they can be retried immediately.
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
