package kafkabackend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// Publish implements backend.Publisher.
func (b *Backend) Publish(ctx context.Context, log string, r *backend.Record) error {
	if size := r.Size(); size > b.limits.MaxRecordBytes {
		return fmt.Errorf("publish %d bytes, %d at most: %w", size, b.limits.MaxRecordBytes, backend.ErrTooLarge)
	}
	if err := b.check(ctx); err != nil {
		return failure("publish", err)
	}
	if e, ok := b.catalog.open(log); ok {
		err := b.publish(ctx, e, r)
		if err == nil || !(errors.Is(err, backend.ErrNotFound) || errors.Is(err, backend.ErrTooLarge)) {
			return failure("publish", err)
		}
		// Fall through to the slow path: these errors may mean that another process has deleted or sealed the log.
	}
	return failure("publish", b.publishAfterSync(ctx, log, r))
}

// publishAfterSync is the slow path of Publish, for a log that seems to be missing or read-only. Our copy of the catalog may be stale, so
// it updates that copy first. Then it publishes the record, or returns the reason why it cannot.
func (b *Backend) publishAfterSync(ctx context.Context, log string, r *backend.Record) error {
	var refused error
	for by := ""; ; {
		e, err := b.openLog(ctx, log)
		if err != nil {
			return err
		}
		if e.Incarnation == by && b.stillRefuses(ctx, e) {
			return fmt.Errorf("log %q does not take records again yet: %w", log, backend.ErrUnavailable)
		}
		if e.Incarnation == by {
			return refused // the log is not sealed, so the record really is too large
		}
		if err = b.publishTo(ctx, e, r); !errors.Is(err, backend.ErrTooLarge) {
			return err
		}
		// "Too large" may also mean that the log was just made read-only, because we do that by giving its topic a tiny size limit. The
		// next iteration rereads the catalog to find out.
		refused, by = err, e.Incarnation
	}
}

// openLog looks up a log in the up-to-date catalog. It fails if the log accepts no records.
func (b *Backend) openLog(ctx context.Context, log string) (*logEntry, error) {
	var e *logEntry
	err := b.catalog.unlessLost(log, func() (err error) {
		e, err = b.catalog.find(ctx, log)
		return err
	})
	if err == nil && !e.Made { // create the missing topic: the log's creator has died or has not got that far yet
		e, err = b.makeLog(ctx, e)
	}
	if err == nil && b.catalog.isSealed(e) {
		err = fmt.Errorf("log %q: %w", log, backend.ErrSealed)
	}
	return e, err
}

// publishTo publishes a record. If the broker does not know the topic, publishTo checks whether the topic was deleted. If it was not, the
// broker was only lagging, and publishTo tries once more.
func (b *Backend) publishTo(ctx context.Context, e *logEntry, r *backend.Record) error {
	err := b.publish(ctx, e, r)
	if !errors.Is(err, backend.ErrNotFound) {
		return err
	}
	if b.topicGone(ctx, e) {
		return fmt.Errorf("log %q: %w", e.Name, errTopicGone)
	}
	return b.publish(ctx, e, r)
}

// publish stores a record in its partition. If the connection breaks, the outcome is unknown and it returns ErrUnavailable.
func (b *Backend) publish(ctx context.Context, l *logEntry, r *backend.Record) error {
	return b.cluster.Retry(ctx, l.Topic, func() error {
		leaders, err := b.cluster.Leaders(ctx, l.Topic)
		if err != nil {
			return err
		}
		to := transport.Partition{Topic: l.Topic, Index: b.choose(l, r.Key, len(leaders))}
		return b.cluster.Produce(ctx, to, r)
	})
}

// choose returns a record's partition. It hashes the key as Kafka's own clients do, and picks any partition if there is no key.
// An Ordered log uses only the partitions that it was created with.
func (b *Backend) choose(l *logEntry, key string, partitions int) int32 {
	n := partitions
	if l.Ordered {
		n = min(n, l.Partitions)
	}
	if n <= 1 {
		return 0
	}
	if key != "" {
		return int32((murmur2(key) & 0x7fffffff) % uint32(n))
	}
	// Stick to one partition for a while, so that concurrent records share a batch.
	return int32(uint32(time.Now().UnixMilli()/stickyMillis+int64(len(l.Topic))) % uint32(n))
}

// stickyMillis is how long records without a key stick to one partition.
const stickyMillis = 20

// murmur2 computes the hash by which Kafka's clients choose a partition.
func murmur2(s string) uint32 {
	const m = 0x5bd1e995
	h := 0x9747b28c ^ uint32(len(s))
	for ; len(s) >= 4; s = s[4:] {
		k := uint32(s[0]) | uint32(s[1])<<8 | uint32(s[2])<<16 | uint32(s[3])<<24
		k *= m
		k ^= k >> 24
		k *= m
		h *= m
		h ^= k
	}
	switch len(s) {
	case 3:
		h ^= uint32(s[2]) << 16
		fallthrough
	case 2:
		h ^= uint32(s[1]) << 8
		fallthrough
	case 1:
		h ^= uint32(s[0])
		h *= m
	}
	h ^= h >> 13
	h *= m
	return h ^ h>>15
}
