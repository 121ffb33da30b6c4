package kafkabackend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend/internal/transport"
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
		// Deleted or sealed, perhaps by another process.
	}
	return failure("publish", b.publishAnew(ctx, log, r))
}

// publishAnew publishes after asking the catalog, for when the log seems to take no records. It
// returns the reason if that is so.
func (b *Backend) publishAnew(ctx context.Context, log string, r *backend.Record) error {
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
			return refused // the record is too large indeed
		}
		if err = b.publishTo(ctx, e, r); !errors.Is(err, backend.ErrTooLarge) {
			return err
		}
		// Brokers call any record for a sealed log too large, and the log may have been sealed since.
		refused, by = err, e.Incarnation
	}
}

// openLog returns a log that takes records, as far as the catalog says now.
func (b *Backend) openLog(ctx context.Context, log string) (*logEntry, error) {
	var e *logEntry
	err := b.catalog.unlessLost(log, func() (err error) {
		e, err = b.catalog.find(ctx, log)
		return err
	})
	if err == nil && !e.Made { // the process that began to make it died, or is still at it
		e, err = b.makeLog(ctx, e)
	}
	if err == nil && b.catalog.isSealed(e) {
		err = fmt.Errorf("log %q: %w", log, backend.ErrSealed)
	}
	return e, err
}

// publishTo is publish for a topic that may be new to its broker, or deleted by somebody.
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

// publish stores a record in its partition. If a connection breaks it is not known whether the
// record was stored, which is ErrUnavailable.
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

// choose returns a record's partition: by its key, as Kafka's own clients choose it, or any if
// there is no key. An Ordered log keeps to the partitions that it was made with.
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
	// The same partition for a while, so that records which are sent together share a batch.
	return int32(uint32(time.Now().UnixMilli()/stickyMillis+int64(len(l.Topic))) % uint32(n))
}

// stickyMillis is for how many milliseconds records without a key go to one partition.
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
