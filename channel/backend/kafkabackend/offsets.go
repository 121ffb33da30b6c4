package kafkabackend

import (
	"context"
	"errors"
	"fmt"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/offsetcommit"
	"github.com/segmentio/kafka-go/protocol/offsetfetch"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// commitPositions commits a group's offsets. Only the group's leader may call it, but Kafka cannot enforce that, because we do not use its
// group membership. A late commit by a former leader loses nothing, since it covers only acked records. At worst it causes redeliveries.
func (b *Backend) commitPositions(ctx context.Context, l *logEntry, g *groupEntry, at map[int32]position) error {
	t := offsetcommit.RequestTopic{Name: l.Topic}
	for i, p := range at {
		t.Partitions = append(t.Partitions, offsetcommit.RequestPartition{
			PartitionIndex: i, CommittedOffset: p.prefix, CommittedLeaderEpoch: -1, CommittedMetadata: p.encode(),
		})
	}
	group := b.groupOf(g)
	return b.cluster.AtCoordinator(ctx, group, func(at *transport.Broker) error {
		answer, err := at.Call(ctx, &offsetcommit.Request{
			GroupID: group, GenerationID: -1, RetentionTimeMs: -1, Topics: []offsetcommit.RequestTopic{t},
		})
		if err != nil {
			return failure("commit", err)
		}
		a, _ := answer.(*offsetcommit.Response)
		for _, t := range a.Topics {
			for _, p := range t.Partitions {
				if err := transport.ErrorOf(p.ErrorCode); err != nil {
					return failure("commit", err)
				}
			}
		}
		return nil
	})
}

// positions reads a group's committed position in each of n partitions. If Kafka has no position, the backup in the catalog is
// used. If there is no backup either, the position is the offset at which the group was created.
func (b *Backend) positions(ctx context.Context, l *logEntry, g *groupEntry, n int) ([]position, error) {
	at := make([]position, n)
	var missing map[int32]bool
	t := offsetfetch.RequestTopic{Name: l.Topic}
	for i := range at {
		at[i].prefix = g.start(int32(i))
		t.PartitionIndexes = append(t.PartitionIndexes, int32(i))
	}
	group := b.groupOf(g)
	err := b.cluster.AtCoordinator(ctx, group, func(c *transport.Broker) error {
		missing = make(map[int32]bool, n)
		for i := range at {
			missing[int32(i)] = true
		}
		answer, err := c.Call(ctx, &offsetfetch.Request{GroupID: group, Topics: []offsetfetch.RequestTopic{t}})
		if err != nil {
			return failure("read positions", err)
		}
		a, _ := answer.(*offsetfetch.Response)
		// Ignore GroupIdNotFound, which some brokers return for a group that has never committed.
		if err := transport.ErrorOf(a.ErrorCode); err != nil && !errors.Is(err, kafka.GroupIdNotFound) {
			return failure("read positions", err)
		}
		for _, t := range a.Topics {
			for _, p := range t.Partitions {
				if err := transport.ErrorOf(p.ErrorCode); err != nil && !errors.Is(err, backend.ErrNotFound) {
					return failure("read positions", err)
				}
				if b.takePosition(at, &p, group) {
					delete(missing, p.PartitionIndex)
				}
			}
		}
		return nil
	})
	if err == nil {
		err = b.restore(ctx, g, at, missing)
	}
	return at, err
}

// takePosition decodes one partition of an OffsetFetch response into at[partition]. It returns false if no offset was committed.
func (b *Backend) takePosition(at []position, p *offsetfetch.ResponsePartition, group string) bool {
	i := int(p.PartitionIndex)
	if p.CommittedOffset < 0 || i < 0 || i >= len(at) {
		return false
	}
	var err error
	if at[i], err = decodePosition(p.CommittedOffset, p.Metadata); err != nil {
		b.config.Logger.Warn("kafka: a position was committed by another program; what is acked above it is delivered again",
			"group", group, "partition", i, "error", err)
	}
	return true
}

// Lag implements backend.Admin. It counts only acks that have been committed.
func (b *Backend) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	what := fmt.Sprintf("lag of group %s of log %q", group, log)
	if err := b.check(ctx); err != nil {
		return backend.Lag{}, failure(what, err)
	}
	l, g, err := b.findGroup(ctx, log, group)
	if err != nil {
		return backend.Lag{}, failure(what, err)
	}
	lag, err := b.lag(ctx, l, g)
	return lag, failure(what, err)
}

func (b *Backend) lag(ctx context.Context, l *logEntry, g *groupEntry) (lag backend.Lag, err error) {
	all, err := b.partitionsOf(ctx, l)
	if err != nil {
		return lag, err
	}
	lag, err = b.lagIn(ctx, l, g, all)
	return lag, b.confirmNotFound(ctx, l, err)
}

func (b *Backend) lagIn(ctx context.Context, l *logEntry, g *groupEntry, all []transport.Partition) (lag backend.Lag, err error) {
	at, err := b.positions(ctx, l, g, len(all))
	if err != nil {
		return lag, err
	}
	ends, err := b.cluster.Offsets(ctx, transport.Latest, all...)
	if err != nil {
		return lag, err
	}
	var starts []int64
	for i, end := range ends {
		if at[i].prefix >= end {
			continue
		}
		if starts == nil {
			if starts, err = b.cluster.Offsets(ctx, transport.Earliest, all...); err != nil {
				return lag, err
			}
		}
		var t tracker
		t.base = at[i].prefix
		for _, o := range at[i].acked {
			t.set(o, settled)
		}
		t.skip(starts[i])
		n := end - t.base - int64(t.done)
		if n <= 0 {
			continue
		}
		oldest, err := b.cluster.StoredAt(ctx, all[i], t.base, func(o int64) bool { return t.of(o) == settled })
		if err != nil {
			return lag, err
		}
		lag.Unread += b.peers.unread(g.ID, int32(i), end, n)
		if lag.Records += n; lag.Oldest.IsZero() || (oldest.Before(lag.Oldest) && !oldest.IsZero()) {
			lag.Oldest = oldest
		}
	}
	return lag, nil
}

// unread returns how many of a partition's unacked records this process should have fetched for the group, and has not.
func (ps *peers) unread(group string, partition int32, end, unacked int64) (n int64) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	g := ps.groups[group]
	if g == nil {
		return 0
	}
	if !ps.holdsLease() {
		return unacked
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if a := g.assigner; a != nil {
		if a.stage != active || int(partition) >= len(a.cursors) {
			return unacked
		}
		return max(0, end-a.cursors[partition].next)
	}
	for _, m := range g.members {
		if r := m.readers[partition]; r != nil {
			n += int64(len(r.waiting))
		}
	}
	return n
}
