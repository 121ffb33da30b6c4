package backend

import "sync/atomic"

// Affinity asks that a subscription's Ordered log be led by the process that leads another subscription's log. It is only a preference:
// the backend still chooses exactly one Leader, also if that process does not subscribe or runs an older release. It may change
// while the subscription is open.
type Affinity struct {
	to atomic.Pointer[AffinityTarget]
}

// AffinityTarget is the other subscription of an Affinity.
type AffinityTarget struct {
	Log, Group string
	// LedHere reports whether this process is the Leader of Log. A backend must hold none of its locks during the call.
	LedHere func() bool
}

// Set replaces the preference. nil removes it.
func (a *Affinity) Set(to *AffinityTarget) { a.to.Store(to) }

// Target returns the preference, or nil. a may be nil.
func (a *Affinity) Target() *AffinityTarget {
	if a == nil {
		return nil
	}
	return a.to.Load()
}
