package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/natsserver"
)

// This file is for Config.OwnStore.

const (
	// maxStoreReserve of each disk is kept for events that are in a flow already; on a small disk it is a tenth.
	maxStoreReserve = 1 << 30
	// roomyInterval replaces diskInterval while much more is free than can be written in that time.
	roomyInterval = 2 * time.Second
	// markedWithin is how long a consumer is marked again by whoever finds it, as its maker may have failed to.
	markedWithin = 10 * time.Minute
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

func (b *Backend) markNewConsumer(ctx context.Context, shard int, name string) error {
	if !b.config.OwnStore {
		return nil
	}
	i, err := b.consumerInfo(ctx, shard, name)
	if err != nil {
		return err
	}
	return b.markConsumer(ctx, shard, i)
}

// markConsumer tells the stream's replicas of a consumer, ahead of its records. They would drop these until they hear of it: see natsserver.Barriers.
func (b *Backend) markConsumer(ctx context.Context, shard int, i *jetstream.ConsumerInfo) error {
	if !b.config.OwnStore || i.Cluster == nil || len(i.Cluster.Replicas) == 0 || i.TimeStamp.Sub(i.Created) > markedWithin {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, b.config.RequestTimeout)
	defer cancel()
	_, err := b.js.PublishMsg(ctx, &nats.Msg{
		Subject: b.names.anchorSubject(shard), Header: nats.Header{ttlHeader: {anchorLife}}, Data: natsserver.Mark(i.Name, i.Created),
	})
	if err = adminError("mark consumer", err); errors.Is(err, backend.ErrFull) {
		return nil // a full store takes no records either, and needs its groups to drain
	}
	return err
}

// replicasOf returns how many copies a shard's stream is to have; nil is a new stream. The store adds copies by itself, and may
// have grown since this process started.
func (b *Backend) replicasOf(ctx context.Context, stream jetstream.Stream) (_ int, err error) {
	if !b.config.OwnStore || b.config.Replicas > 1 {
		return b.config.Replicas, nil
	}
	if stream == nil {
		if stream, err = b.js.Stream(ctx, b.names.catalogStream()); err != nil {
			return 0, err
		}
	}
	return stream.CachedInfo().Config.Replicas, nil
}
