package workflow

import "time"

// A call whose outcome is unknown may still be at work. Its server then answers a repeat under the same key with 409, which is
// not the call's result. So a run remembers of which calls it is unsure, for as long as they have their keys.

// Patience is for how long a call that may still be at work is repeated after a 409.
const Patience = time.Minute

// Doubt notes that an attempt at an effect has an unknown outcome.
func (r *Run) Doubt(e *Effect) {
	if e.frame.effect == e {
		e.frame.Unsure = true
	}
}

// DoubtAll notes that another process may have taken the run further before some time. Nobody knows how far, so the run is unsure
// of all calls that it begins while those of that process may be at work.
func (r *Run) DoubtAll(before time.Time) {
	r.state.UnsureUntil = max(r.state.UnsureUntil, momentOf(before.Add(Patience)))
}

// IsUnsure reports whether the run stands at a call that may still be at work.
func (r *Run) IsUnsure() (unsure bool) {
	r.state.Root.walk(func(f *frame) { unsure = unsure || f.Unsure })
	return unsure
}

// Conflict notes that an effect has got a 409. It returns when it got its first, and whether the effect is to be tried again.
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
