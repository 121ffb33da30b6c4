package swapbackend

import (
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

// idleLimit is how long a carrier waits for the next Step. Then it gives its records back: a paused group may have been
// resumed, or the channel deleted.
const idleLimit = 30 * time.Second

// source is where a carrier takes its records from.
type source struct{ member, log, group string }

// idleCarriers keeps the carriers that have records left from one Step to the next.
type idleCarriers struct{ bySource sync.Map }

type idleCarrier struct {
	*records.Carrier
	limit *time.Timer
}

// take returns the carrier that was left for a source, or a new one.
func (all *idleCarriers) take(from source) *records.Carrier {
	if left, known := all.bySource.LoadAndDelete(from); known {
		if idle := left.(*idleCarrier); idle.limit.Stop() {
			return idle.Carrier
		}
	}
	return new(records.Carrier)
}

// leave keeps a carrier for take, and closes it after idleLimit. If that fails, the broker takes the records back in its time.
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

// close does nothing if take or idleLimit came first.
func (idle *idleCarrier) close() {
	if idle.limit.Stop() {
		_ = idle.Close()
	}
}
