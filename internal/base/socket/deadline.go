package socket

import "time"

// This file avoids most updates of a connection's deadline. Each update moves a runtime timer, which a busy connection would
// otherwise do several times per request.

// DeadlineSlack is how much later than requested a deadline may expire.
const DeadlineSlack = 250 * time.Millisecond

// Deadline remembers the last deadline set on a connection. The zero value is correct for a new connection.
type Deadline struct{ at time.Time }

// Move returns the deadline to set on the connection, which may be slightly later than the wanted one. It returns false if the
// connection's current deadline is close enough and needs no update. The zero time means no deadline.
func (l *Deadline) Move(want time.Time) (at time.Time, set bool) {
	if late := l.at.Sub(want); !want.IsZero() && late >= 0 && late <= DeadlineSlack || want.IsZero() && l.at.IsZero() {
		return l.at, false
	}
	l.at = want
	if !want.IsZero() {
		// Add slack, so that later calls can reuse this deadline. Cap it at 1/16 of the time left, to keep short timeouts accurate.
		l.at = want.Add(min(DeadlineSlack, max(0, time.Until(want)/16)))
	}
	return l.at, true
}

// Forget invalidates the remembered deadline. Call it when setting the connection's deadline directly.
func (l *Deadline) Forget() { l.at = time.Unix(1, 0) }
