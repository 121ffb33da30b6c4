package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// This file works around a bug of NATS 2.15.2. A node that shuts down cleanly can forget some of a consumer's unacked records (see
// docs/design/jetstream.md). If it later becomes the consumer's leader, it skips them: it reports them as acked, and never redelivers them.
//
// In a side log, skipped records are easy to find. Subscribers delete each record before they ack it (deletions.go), so any stored record
// is unacked. A subscriber reads the skipped records directly from the stream, and treats them as redelivered. We call this adopting.
//
// In a channel's log, acked records stay stored for a while. Only a subscriber that is still working on a record can tell that it was
// skipped. That subscriber asks NATS to elect another leader for the consumer, because the other replicas still know the record.

// deletesBeforeAck reports whether the subscribers of a log delete its records themselves.
func (b *Backend) deletesBeforeAck(e *entry) bool {
	return e.Of != "" && !backend.IsPartition(e.Name) && b.config.trims()
}

// sideLogAt returns the side log that has the given subject, or nil. It finds only side logs whose subscribers delete the acked records
// themselves.
func (b *Backend) sideLogAt(ctx context.Context, subject string) (found *entry, err error) {
	_, err = b.listSideLogs(ctx, func() []string {
		for _, e := range b.side.all {
			if e.subject == subject && b.deletesBeforeAck(&e) {
				found = new(e)
			}
		}
		return nil
	})
	return found, err
}

// startOf returns the first stream sequence that a consumer wants.
func startOf(c *jetstream.ConsumerInfo) uint64 { return max(c.Config.OptStartSeq, 1) }

// firstUnacked returns the stream sequence at which to start searching for a consumer's unacked records.
func (b *Backend) firstUnacked(e *entry, c *jetstream.ConsumerInfo, floor uint64) uint64 {
	if b.deletesBeforeAck(e) {
		return startOf(c) // search from the start: NATS may have skipped unacked records below the ack floor
	}
	return floor + 1
}

// adopt recovers side log records that NATS will never redeliver, because it wrongly counts them as acked. It reads the stream directly, up
// to the given sequence, and queues for Receive each record that we do not have yet.
//
// Only one subscriber per group may do this, so the caller must hold a lease. adopt stops with errConflict once hasLease returns false.
func (m *member) adopt(ctx context.Context, c *jetstream.ConsumerInfo, last uint64, hasLease func() bool) error {
	walk := func(visit func(*holding)) (conflict error) {
		err := m.b.browse(ctx, &m.entry, startOf(c), backend.Position{}, func(d *backend.Delivery) bool {
			if d.Offset > last {
				return false
			}
			if !hasLease() {
				conflict = errConflict
				return false
			}
			m.mu.Lock()
			defer m.mu.Unlock()
			// A record read directly from the stream comes without an ack subject, so we build one. It must contain a recent delivery
			// number, or the replicas that still count the record as unacked would ignore the ack.
			meta, reply := metadata{sequence: d.Offset, delivered: 2, stored: d.Stored}, m.ackSubject(d.Offset, c.Delivered.Consumer)
			if m.err == nil && !m.handleDuplicate(reply, meta) {
				visit(&holding{m: m, meta: meta, reply: reply, touched: time.Now(), msg: &nats.Msg{Subject: "adopted", Data: appendPacked(nil, &d.Record)}})
			}
			return true
		})
		return errors.Join(err, conflict)
	}
	found := false
	if err := walk(func(*holding) { found = true }); err != nil || !found {
		return err
	}
	// Some stored records seem to have been skipped. But an outdated NATS node may have shown us records that are already deleted. Give
	// that node time to notice that it no longer leads, and then read again.
	if !sleep.For(ctx, stepDownPause) {
		return contextError(ctx)
	}
	// We assume that every stored record is unacked. That is not true while an older release is running, because it acks records without
	// deleting them. Interest retention means that such a release may be running, so give up.
	if stream, err := m.b.shards[m.entry.shard].info(ctx, ""); err != nil || stream.Config.Retention != jetstream.LimitsPolicy {
		return err
	}
	adopted := 0
	err := walk(func(h *holding) {
		m.hold(h)
		adopted++
	})
	if adopted > 0 {
		m.b.config.Logger.Warn("NATS has skipped waiting events; they are delivered now", "log", m.entry.Name, "events", adopted)
	}
	return err
}

// ackSubject builds the subject on which to ack a record. NATS normally sends it with the delivery; use this when there was none.
func (m *member) ackSubject(sequence, delivery uint64) string {
	return fmt.Sprintf("%s%s.%s.1.%d.%d.0.0", ackPrefix, m.stream, m.consumer, sequence, delivery)
}

// rescue looks for records of a side log that NATS has wrongly skipped, and gets them redelivered. Such records are still stored although
// the consumer reports them as acked. Pass the number of records stored in the log. If redelivery fails, the next call tries again.
func (t *trimmer) rescue(ctx context.Context, log *trimmedLog, c *jetstream.ConsumerInfo, stored uint64) error {
	s := t.shard
	floor := ackFloor(c)
	if floor == log.checked && stored <= c.NumPending+uint64(c.NumAckPending) {
		return nil
	}
	first, err := s.find(ctx, fields{"seq": startOf(c), "next_by_subj": log.side.subject})
	if err != nil {
		return err
	}
	if first.sequence == 0 || first.sequence > floor {
		log.checked = floor
		return nil
	}
	switch i := slices.IndexFunc(t.members, func(m *member) bool { return m.consumer == c.Name }); {
	case i >= 0 && !log.side.Ordered:
		if _, _, idle := s.b.config.trimPauses(); log.adopting == nil {
			log.adopting = s.b.newLease("adopt-"+c.Name, 2*idle)
		}
		err = t.members[i].adopt(ctx, c, floor, func() bool { return !log.adopting.isHalfOver() || log.adopting.acquire(ctx) == nil })
	case log.side.Ordered:
		for _, m := range t.members {
			m.mu.Lock()
			if m.consumer == c.Name && m.held[first.sequence] == nil {
				m.order.doubt() // start a recovery, which reads the skipped records and puts them in order
			}
			m.mu.Unlock()
		}
	case c.NumWaiting == 0 && c.NumAckPending == 0:
		// Nobody is reading, so rewind the consumer to the first record that NATS skipped. This is safe only while the consumer is idle: a
		// delivery during the reset would make NATS skip records again.
		if err = s.command(ctx, "CONSUMER.RESET", c, fields{"seq": first.sequence}); err == nil {
			s.b.config.Logger.Warn("NATS has skipped waiting events; their consumer was reset", "log", log.side.Name, "sequence", first.sequence)
		}
	}
	if err != nil && !errors.Is(err, errConflict) {
		s.b.config.Logger.Warn("NATS has skipped waiting events; they are kept until a process reads their log", "log", log.side.Name, "error", err)
	}
	return nil
}

// isHalfOver reports whether less than half of the lease's TTL is left. It is also true if we do not hold the lease.
func (l *lease) isHalfOver() bool { return time.Until(l.until) < l.ttl/2 }

// isForgottenBy reports whether NATS counts a record as acked although this subscriber is still working on it.
func (m *member) isForgottenBy(c *jetstream.ConsumerInfo) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.holds(ackFloor(c)) > 0 || !lacksPending(c) && m.holds(c.Delivered.Stream) > c.NumAckPending
}

// deposeForgetful looks for a NATS node that reports a record as acked while we are still working on it. It asks that node to step down as
// the consumer's leader, because the other replicas still know that the record is unacked. It returns true if it asked any node.
//
// We do not rewind the consumer to the record, because that would also redeliver all the acked records after it.
func (t *trimmer) deposeForgetful(ctx context.Context, readers []*jetstream.ConsumerInfo) (asked bool) {
	s := t.shard
	for _, m := range t.members {
		i := slices.IndexFunc(readers, func(c *jetstream.ConsumerInfo) bool { return c.Name == m.consumer })
		if i < 0 || readers[i].Cluster == nil || len(readers[i].Cluster.Replicas) == 0 || !m.isForgottenBy(readers[i]) {
			continue
		}
		leader := readers[i].Cluster.Leader
		if leader != m.deposed && time.Since(m.deposedAt) < 6*s.b.config.AckWait {
			// We just replaced the leader, and the new one also reports the record as acked. So it probably was acked, by another
			// subscriber that received it too. Another election would not help.
			continue
		}
		m.deposed, m.deposedAt, asked = leader, time.Now(), true
		log := s.b.config.Logger.With("log", m.entry.Name, "consumer", m.consumer, "node", leader)
		if err := s.command(ctx, "CONSUMER.LEADER.STEPDOWN", readers[i], fields{}); err != nil {
			log.Error("a NATS node may have forgotten events under way, and does not step down: see docs/administration/backends.md#skipped-events", "error", err)
		} else {
			log.Warn("a NATS node may have forgotten events under way; another node takes over")
		}
	}
	return asked
}

// command calls a JetStream API operation on a consumer, with a short timeout and no retry. If we lack the permission, NATS never answers,
// and a long wait would delay the cleanup of other logs.
func (s *shard) command(ctx context.Context, operation string, c *jetstream.ConsumerInfo, question fields) error {
	ctx, cancel := context.WithTimeout(ctx, s.b.config.RequestTimeout/askTries)
	defer cancel()
	return s.b.request(ctx, s.api(operation)+"."+c.Name, question, nil)
}
