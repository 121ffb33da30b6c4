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

// This file has the extra behavior for NATS servers that Sidestep itself deploys (Config.OwnStore).

const (
	// maxStoreReserve is how many bytes per disk we keep free so that events in flight can finish. A small disk keeps 10% instead.
	maxStoreReserve = 1 << 30
	// roomyInterval is the slower poll interval used instead of diskInterval while plenty of space is free.
	roomyInterval = 2 * time.Second
	// markedWithin is how long a consumer counts as new. A stream's replicas must be told about a new consumer (see markConsumer). Its
	// creator may fail to tell them, so other processes do it too.
	markedWithin = 10 * time.Minute
)

var errStoreFull = fmt.Errorf("the disk of the store has room only for events that are under way: %w", backend.ErrFull)

// storeReserve returns how many bytes of the NATS account's storage limit we keep free so that events in flight can finish.
func (b *Backend) storeReserve(limit int64) int64 {
	if !b.config.OwnStore {
		return 0
	}
	return min(limit/10, maxStoreReserve*int64(b.config.Replicas))
}

// watchStoreDisk polls the store's free space and updates b.storeFull. A failed poll leaves the flag unchanged.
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

// markConsumer publishes a marker that announces a new consumer to the stream's replicas. A replica that does not know the
// consumer yet would otherwise drop its records; see natsserver.Barriers.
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
		// The store is too full to take this message. Let the consumer start anyway, because its acks will free space. That is safe: the
		// message only keeps replicas from dropping new records, and a full store accepts none.
		return nil
	}
	return err
}

// replicasOf returns how many replicas a stream should have; pass nil for a new stream. A single NATS server that Sidestep deployed may
// have grown into a cluster since we read our Config. In that case the existing streams tell the right number.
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
