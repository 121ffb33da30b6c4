package workflow

import "time"

// Attempts are the failed attempts at one effect. The run only stores them: whoever performs the effect counts, and sets the pauses.
type Attempts struct {
	Counted int `json:"counted,omitempty"`
	// Uncounted have reached a server that was busy.
	Uncounted int `json:"uncounted,omitempty"`
	// UncountedSince is when the first attempt was made that did not count.
	UncountedSince time.Time `json:"uncountedSince,omitzero"`
	// Due is when the next may be made.
	Due time.Time `json:"due,omitzero"`
}

// Attempts returns the attempts at an effect so far.
func (r *Run) Attempts(e *Effect) (a Attempts) {
	if f := e.frame; f.effect == e && f.Attempts != nil {
		a = *f.Attempts
	}
	return a
}

// SetAttempts replaces them. They are forgotten when the effect ends, or the run fails.
func (r *Run) SetAttempts(e *Effect, a Attempts) {
	if e.frame.effect == e {
		e.frame.Attempts = &a
		if r.tapeEffect(opAttempts, e) {
			r.tape.json(a)
		}
	}
}

// AdoptAttempts gives a to each effect that a restored run stands at, unless some have attempts. Release 53ad2099 stores one count
// for all effects, outside the run.
func (r *Run) AdoptAttempts(a Attempts) {
	has := false
	r.state.Root.walk(func(f *frame) { has = has || f.Attempts != nil })
	r.state.Root.walk(func(f *frame) {
		if !has && f.Arguments != nil && f.Promise == nil {
			f.Attempts = new(a)
		}
	})
}

// Hurry makes the next attempts of all effects due.
func (r *Run) Hurry() {
	r.state.Root.walk(func(f *frame) {
		if f.Attempts != nil {
			f.Attempts.Due = time.Time{}
		}
	})
}

// Retried returns how often the innermost try around the effect has begun again. It is for the goroutine that has the run.
func (e *Effect) Retried() int {
	if e.try == nil || len(e.try.frame.Children) == 0 {
		return 0
	}
	return e.try.frame.Children[0].Round
}
