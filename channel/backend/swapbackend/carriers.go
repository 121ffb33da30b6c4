package swapbackend

import (
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

// idleLimit is how long idleCarriers keeps an unused subscription open. The move may never continue, for example if the channel is deleted.
// Closing the subscription returns its records to the broker.
const idleLimit = 30 * time.Second

// source says where a move copies records from: the old backend, the log and the consumer group.
type source struct{ member, log, group string }

// idleCarriers saves subscribing again and again. A move copies records in short rounds, and keeps its subscriptions here in between.
type idleCarriers struct{ bySource sync.Map }

type idleCarrier struct {
	*records.Carrier
	limit *time.Timer
}

// take returns the Carrier that the previous round of copying saved, or a new one if there is none.
func (all *idleCarriers) take(from source) *records.Carrier {
	if left, known := all.bySource.LoadAndDelete(from); known {
		if idle := left.(*idleCarrier); idle.limit.Stop() {
			return idle.Carrier
		}
	}
	return new(records.Carrier)
}

// leave saves c for the next round of copying, and closes it if none starts within idleLimit. An error from Close is ignored, because the
// broker eventually redelivers unacked records.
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

// close closes the saved subscription, unless it is in use again or its timer has already closed it.
func (idle *idleCarrier) close() {
	if idle.limit.Stop() {
		_ = idle.Close()
	}
}
