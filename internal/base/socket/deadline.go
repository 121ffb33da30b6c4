package socket

import "time"

// This file saves most changes of a connection's deadline. Each one has the runtime move a
// timer, which a busy connection would do several times for every request.

// DeadlineSlack is by how much an operation may end later than was asked for.
const DeadlineSlack = 250 * time.Millisecond

// Deadline is the deadline that was set last. The zero value fits a new connection.
type Deadline struct{ at time.Time }

// Move returns the deadline to set for the wanted time, and false if the last deadline will do. A
// zero time is no deadline.
func (l *Deadline) Move(want time.Time) (at time.Time, set bool) {
	if late := l.at.Sub(want); !want.IsZero() && late >= 0 && late <= DeadlineSlack || want.IsZero() && l.at.IsZero() {
		return l.at, false
	}
	l.at = want
	if !want.IsZero() {
		// Short ones are kept more exactly.
		l.at = want.Add(min(DeadlineSlack, max(0, time.Until(want)/16)))
	}
	return l.at, true
}

// Forget is for a deadline that somebody else has changed.
func (l *Deadline) Forget() { l.at = time.Unix(1, 0) }
