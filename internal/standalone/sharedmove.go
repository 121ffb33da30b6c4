package standalone

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Processes with a common key each move the same logs, and cannot ask each other how far they are. A process that lacks the
// edit still writes to side logs on the former backend, and would make a deleted log there again. So a sealed log stays
// until the others have had the time to follow.

// followWithin is the 10 s in which the manual wants an edit in all processes, and some time for their first steps.
const followWithin = 15 * time.Second

// awaitsOthers reports whether it is too early to delete a log on its former backend. Only run calls it.
func (b *brokers) awaitsOthers(log string, p swapbackend.Place) bool {
	if b.state.shared == nil || len(p.Former) == 0 || p.Former[0] == manifest.BackendEmbedded {
		return false
	}
	if b.sealed[log].IsZero() {
		b.sealed[log] = time.Now()
	}
	return time.Since(b.sealed[log]) < b.followWithin
}
