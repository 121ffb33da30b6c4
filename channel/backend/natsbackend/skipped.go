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

// A clean stop can make a node forget some of a consumer's unacked records (see natsserver.Shutdown). When that node later leads the
// consumer, it skips those records: it reports them as acked, and never redelivers them.
//
// In a side log every stored record is unacked, because subscribers delete each record before they ack it (deletions.go). So a
// subscriber can adopt skipped records, which means that it reads them from the stream and treats them as redelivered.
//
// In a channel's log a skipped record looks like an acked record, except to the subscriber that still holds it. That subscriber has
// the consumer's leader replaced, because the other replicas still know the record.

// deletesBeforeAck reports whether the subscribers of a log delete its records themselves.
func (b *Backend) deletesBeforeAck(e *entry) bool {
	return e.Of != "" && !backend.IsPartition(e.Name) && b.config.trims()
}

// sideLogAt returns the log with the given subject if its subscribers delete its records themselves, and otherwise nil.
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

// firstUnacked returns the sequence from which to search a log for unacked records, given the consumer's ack floor.
func (b *Backend) firstUnacked(e *entry, c *jetstream.ConsumerInfo, floor uint64) uint64 {
	if b.deletesBeforeAck(e) {
		return startOf(c) // search from the start: NATS may have skipped unacked records below the ack floor
	}
	return floor + 1
}

// adopt buffers the side log's records up to the sequence last that the member does not hold yet. Only one member of a group may do
// that, so adopt stops with errConflict when hasLease returns false.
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
			// The ack must name a recent delivery, or the replicas that still know the record would ignore the ack.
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
	// Read again after a pause, because a deposed leader of the stream may have shown deleted records.
	if !sleep.For(ctx, stepDownPause) {
		return contextError(ctx)
	}
	// Adopt no records while the stream has interest retention. An older release may then be running, which acks records without deleting
	// them.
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

// ackSubject returns the subject for the ack of a record that the consumer has not delivered to us.
func (m *member) ackSubject(sequence, delivery uint64) string {
	return fmt.Sprintf("%s%s.%s.1.%d.%d.0.0", ackPrefix, m.stream, m.consumer, sequence, delivery)
}

// rescue has a side log's records delivered again if they are still stored below the ack floor of its consumer c. The argument
// stored is the log's number of records. If the rescue fails, the records stay in the log, and the next pass tries again.
func (s *shard) rescue(ctx context.Context, log *trimmedLog, c *jetstream.ConsumerInfo, stored uint64) error {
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
	switch i := slices.IndexFunc(s.trim.members, func(m *member) bool { return m.consumer == c.Name }); {
	case i >= 0 && !log.side.Ordered:
		if _, _, idle := s.b.trimPauses(); log.adopting == nil {
			log.adopting = s.b.newLease("adopt-"+c.Name, 2*idle)
		}
		err = s.trim.members[i].adopt(ctx, c, floor, func() bool { return !log.adopting.isHalfOver() || log.adopting.acquire(ctx) == nil })
	case log.side.Ordered:
		for _, m := range s.trim.members {
			m.mu.Lock()
			if m.consumer == c.Name && m.held[first.sequence] == nil {
				m.order.doubt() // start a recovery, which reads the skipped records and puts them in order
			}
			m.mu.Unlock()
		}
	case c.NumWaiting == 0 && c.NumAckPending == 0:
		// Reset only an idle consumer. Deliveries that race with a reset make the consumer skip records again.
		if err = s.command(ctx, "CONSUMER.RESET", c, fields{"seq": first.sequence}); err == nil {
			s.b.config.Logger.Warn("NATS has skipped waiting events; their consumer was reset", "log", log.side.Name, "sequence", first.sequence)
		}
	}
	if err != nil && !errors.Is(err, errConflict) {
		s.b.config.Logger.Warn("NATS has skipped waiting events; they are kept until a process reads their log", "log", log.side.Name, "error", err)
	}
	return nil
}

// isHalfOver reports whether the lease is due for renewal, or is not ours.
func (l *lease) isHalfOver() bool { return time.Until(l.until) < l.ttl/2 }

// isForgottenBy reports whether the member holds a record that the consumer no longer counts as unacked.
func (m *member) isForgottenBy(c *jetstream.ConsumerInfo) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.holds(ackFloor(c)) > 0 || !lacksPending(c) && m.holds(c.Delivered.Stream) > c.NumAckPending
}

// deposeForgetful asks for an election if a consumer's leader has forgotten records of a channel's log that this process holds. It
// reports whether it has asked. A reset would bring the records back too, but would repeat the acked records after them.
func (s *shard) deposeForgetful(ctx context.Context, readers []*jetstream.ConsumerInfo) (asked bool) {
	for _, m := range s.trim.members {
		i := slices.IndexFunc(readers, func(c *jetstream.ConsumerInfo) bool { return c.Name == m.consumer })
		if i < 0 || readers[i].Cluster == nil || len(readers[i].Cluster.Replicas) == 0 || !m.isForgottenBy(readers[i]) {
			continue
		}
		leader := readers[i].Cluster.Leader
		if leader != m.deposed && time.Since(m.deposedAt) < 6*s.b.config.AckWait {
			// Do not ask for another election, because the new leader also counts the record as acked. Another subscriber has probably received
			// the record too, and has acked it.
			continue
		}
		m.deposed, m.deposedAt, asked = leader, time.Now(), true
		log := s.b.config.Logger.With("log", m.entry.Name, "consumer", m.consumer, "node", leader)
		if err := s.command(ctx, "CONSUMER.LEADER.STEPDOWN", readers[i], fields{}); err != nil {
			log.Error("a NATS node may have forgotten events under way, and does not step down: see docs/design/jetstream.md#skipped-events", "error", err)
		} else {
			log.Warn("a NATS node may have forgotten events under way; another node takes over")
		}
	}
	return asked
}

// command calls an API operation on a consumer. It waits for one attempt only: a request that is not permitted gets no answer, and
// other logs are waiting to be trimmed.
func (s *shard) command(ctx context.Context, operation string, c *jetstream.ConsumerInfo, question fields) error {
	ctx, cancel := context.WithTimeout(ctx, s.b.config.RequestTimeout/askTries)
	defer cancel()
	return s.b.request(ctx, s.api(operation)+"."+c.Name, question, nil)
}
