package swapbackend

import (
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

// idleLimit is how long we keep a subscription open for the next step of a move between backends. That step may never come, for example if
// the channel is deleted. Closing the subscription returns its unacked records to the broker.
const idleLimit = 30 * time.Second

// source says where a move copies records from: the old backend, the log and the consumer group.
type source struct{ member, log, group string }

// idleCarriers keeps subscriptions open between the steps of a move to another backend. Each step copies records only briefly, and would
// otherwise have to subscribe again.
type idleCarriers struct{ bySource sync.Map }

type idleCarrier struct {
	*records.Carrier
	limit *time.Timer
}

// take returns a Carrier for copying records from the given source. It reuses the one from the move's previous step, if that is still open.
func (all *idleCarriers) take(from source) *records.Carrier {
	if left, known := all.bySource.LoadAndDelete(from); known {
		if idle := left.(*idleCarrier); idle.limit.Stop() {
			return idle.Carrier
		}
	}
	return new(records.Carrier)
}

// leave keeps c open for the move's next step, and closes it if that step does not come within idleLimit. An error from Close is ignored,
// because the broker eventually redelivers unacked records.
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
