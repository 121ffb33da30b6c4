// Package deadline saves most changes of a connection's deadline. Each one has the runtime move a
// timer, which a busy connection would do several times for every request.
package deadline

import "time"

// Late is by how much an operation may end later than was asked for.
const Late = 250 * time.Millisecond

// Latest is the deadline that was set last. The zero value fits a new connection.
type Latest struct{ at time.Time }

// Move returns the deadline to set for the wanted time, and false if the last deadline will do. A
// zero time is no deadline.
func (l *Latest) Move(want time.Time) (at time.Time, set bool) {
	if late := l.at.Sub(want); !want.IsZero() && late >= 0 && late <= Late || want.IsZero() && l.at.IsZero() {
		return l.at, false
	}
	l.at = want
	if !want.IsZero() {
		// Short ones are kept more exactly.
		l.at = want.Add(min(Late, max(0, time.Until(want)/16)))
	}
	return l.at, true
}

// Forget is for a deadline that somebody else has changed.
func (l *Latest) Forget() { l.at = time.Unix(1, 0) }
