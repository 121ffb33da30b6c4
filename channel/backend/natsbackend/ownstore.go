package natsbackend

import (
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// This file is for Config.OwnStore.

const (
	// maxStoreReserve of each disk is kept for events that are in a flow already; on a small disk it is a tenth.
	maxStoreReserve = 1 << 30
	// roomyInterval replaces diskInterval while much more is free than can be written in that time.
	roomyInterval = 2 * time.Second
)

var errStoreFull = fmt.Errorf("the disk of the store has room only for events that are under way: %w", backend.ErrFull)

// storeReserve returns how much of the account's limit takes no events from outside.
func (b *Backend) storeReserve(limit int64) int64 {
	if !b.config.OwnStore {
		return 0
	}
	return min(limit/10, maxStoreReserve*int64(b.config.Replicas))
}

// watchStoreDisk keeps storeFull up to date. While the store does not answer, the last result holds.
func (b *Backend) watchStoreDisk() {
	for pause := time.Duration(0); sleep.For(b.ctx, pause); {
		_, free, err := b.space(b.ctx)
		if pause = diskInterval; err != nil || free/int64(b.config.Replicas) > maxStoreReserve {
			pause = roomyInterval
		}
		if full := free <= 0; err == nil && !b.storeFull.Swap(full) && full {
			b.config.Logger.Warn("the disk of the store is full, and new events are refused: enlarge its volume, or clear the subscription with the greatest lag")
		}
	}
}
