package swapbackend

import (
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

// idleLimit is how long a copy to a new backend keeps its subscription while waiting to be continued. That may never happen, for example
// if the channel is deleted. Closing the subscription returns its records to the broker.
const idleLimit = 30 * time.Second

// source identifies a group, on one backend, whose records are being copied to another backend.
type source struct{ member, log, group string }

// idleCarriers keeps the subscriptions that copy records to a new backend open between the steps of a migration.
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

// leave keeps a copy job's subscription open for reuse, for up to idleLimit. An error in closing it is ignored, because the broker
// eventually redelivers unacked records.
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
