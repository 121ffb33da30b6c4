package swapbackend

import (
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

// idleLimit is how long an unfinished copy operation stays subscribed while it waits for the next call of Step. After that, its
// records go back to the broker, because the call may never come: the paused group may have been resumed, or the channel deleted.
const idleLimit = 30 * time.Second

// source identifies a group, on one backend, whose records are being copied to another backend.
type source struct{ member, log, group string }

// idleCarriers keeps the records.Carrier of each unfinished copy subscribed between calls to Step.
type idleCarriers struct{ bySource sync.Map }

type idleCarrier struct {
	*records.Carrier
	limit *time.Timer
}

// take returns the idle carrier for a source, or a new one if there is none.
func (all *idleCarriers) take(from source) *records.Carrier {
	if left, known := all.bySource.LoadAndDelete(from); known {
		if idle := left.(*idleCarrier); idle.limit.Stop() {
			return idle.Carrier
		}
	}
	return new(records.Carrier)
}

// leave saves a carrier for reuse, and closes it after idleLimit. If closing fails, the broker eventually redelivers its records.
func (all *idleCarriers) leave(from source, c *records.Carrier) {
	idle := &idleCarrier{Carrier: c}
	idle.limit = time.AfterFunc(idleLimit, func() {
		all.bySource.CompareAndDelete(from, idle)
		_ = c.Close()
	})
	if other, known := all.bySource.Swap(from, idle); known {
		other.(*idleCarrier).close()
	}
}

func (all *idleCarriers) close() {
	for _, idle := range all.bySource.Range {
		idle.(*idleCarrier).close()
	}
}

// close closes the carrier, unless it has already been reused or has timed out.
func (idle *idleCarrier) close() {
	if idle.limit.Stop() {
		_ = idle.Close()
	}
}
