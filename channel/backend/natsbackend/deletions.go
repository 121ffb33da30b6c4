package natsbackend

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Browse treats every record stored in a side log as unacked, so acked records must disappear promptly. With limits retention, JetStream
// keeps them. Our periodic purge does not help either, because one unacked dead letter can block it for days. So a side log's subscriber
// deletes each record itself, and then acks it. If the process dies before the deletion, the record is redelivered.

// A server drops all its queued API requests once there are 10,000, so a process sends few deletions at a time.
const (
	deletionBatch   = 64
	deletionBatches = 8
)

// recordID identifies a record uniquely. The sequence alone is not enough: a stream that loses its last records reuses sequences.
type recordID struct {
	sequence uint64
	stored   int64 // Unix nanoseconds
}

// deletionQueue holds a subscription's acked records that have not been deleted yet. It is guarded by member.mu.
type deletionQueue struct {
	records []*holding
	done    chan struct{} // non-nil while deleteQueued is running
}

// queueDeletion handles the ack of a record that NATS would not remove by itself. A background goroutine deletes the record from the
// stream, and then sends the ack. Failures are retried periodically. m.mu must be held.
func (m *member) queueDeletion(h *holding) {
	q := m.deletions
	if !h.acked {
		h.acked, h.undeleted = true, true
		q.records = append(q.records, h)
	}
	if q.done == nil && m.b.spawn(m.deleteQueued) {
		q.done = make(chan struct{})
	}
}

// deleteQueued deletes and acks the queued records, stopping at the first failure.
func (m *member) deleteQueued() {
	q := m.deletions
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(q.records) > 0 && m.err == nil {
		batch := make([]recordID, min(len(q.records), deletionBatch))
		for i, h := range q.records[:len(batch)] {
			batch[i] = recordID{h.meta.sequence, h.meta.stored.UnixNano()}
		}
		m.mu.Unlock()
		err := m.b.shards[m.entry.shard].deleteRecords(m.b.ctx, batch)
		m.mu.Lock()
		if err != nil {
			m.b.config.Logger.Debug("cannot delete settled records; trying again", "log", m.entry.Name, "error", err)
			break
		}
		for _, h := range q.records[:len(batch)] {
			h.undeleted = false
			m.settle(h)
		}
		q.records = slices.Delete(q.records, 0, len(batch))
		m.ask()
	}
	close(q.done)
	q.done = nil
}

// awaitDeletions waits for withheld acks and deletions in flight, so that acked records are not redelivered after a clean shutdown.
func (m *member) awaitDeletions(ctx context.Context) {
	m.awaitWithheldAcks(ctx) // first, because each may begin a deletion
	if m.deletions == nil {
		return
	}
	m.mu.Lock()
	done := m.deletions.done
	m.mu.Unlock()
	if done == nil {
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	case <-time.After(m.b.config.RequestTimeout):
	}
}

// deleteRecords deletes the given records, oldest first, skipping any that no longer exist.
func (s *shard) deleteRecords(ctx context.Context, records []recordID) error {
	defer s.touch()
	slices.SortFunc(records, func(a, b recordID) int { return cmp.Compare(a.stored, b.stored) })
	for batch := range slices.Chunk(records, deletionBatch) {
		sequences, err := s.sequencesOf(ctx, batch)
		if err == nil && len(sequences) > 0 {
			err = s.deleteSequences(ctx, sequences)
		}
		if err != nil {
			return fmt.Errorf("delete records: %w", err)
		}
	}
	return nil
}

// sequencesOf returns the sequence numbers of the given records that still exist. It must ask the server, because after a data loss the
// same number may belong to a different record.
//
// To save requests, it does not ask about records that are at most a second older than a record that it has found. No cluster can lose data
// and recover in so short a time.
func (s *shard) sequencesOf(ctx context.Context, oldestFirst []recordID) (sequences []uint64, err error) {
	var found recordID
	for _, r := range slices.Backward(oldestFirst) {
		if r.sequence >= found.sequence || found.stored-r.stored > int64(time.Second) {
			if found, err = s.find(ctx, fields{"seq": r.sequence}); err != nil {
				return nil, err
			}
			if found != r {
				found = recordID{}
				continue
			}
		}
		sequences = append(sequences, r.sequence)
	}
	slices.Reverse(sequences)
	return sequences, nil
}

// deleteSequences deletes the given messages. It sends all requests before awaiting any, so that the cluster can batch them.
func (s *shard) deleteSequences(ctx context.Context, sequences []uint64) error {
	ctx, cancel := context.WithTimeout(ctx, s.b.config.RequestTimeout/2)
	defer cancel()
	end, err := s.b.deleting.take(ctx)
	if err != nil {
		return err
	}
	defer end()
	answers, err := s.b.nc.SubscribeSync(s.b.nc.NewInbox())
	if err != nil {
		return err
	}
	defer func() { _ = answers.Unsubscribe() }()
	subject := s.api("STREAM.MSG.DELETE")
	for _, sequence := range sequences {
		if err := s.b.nc.PublishRequest(subject, answers.Subject, fmt.Appendf(nil, `{"seq":%d,"no_erase":true}`, sequence)); err != nil {
			return err
		}
	}
	for range sequences {
		m, err := answers.NextMsgWithContext(ctx)
		if err == nil {
			err = refusal(m.Data)
		}
		if err != nil && !hasCode(err, codeNoSequence) && !strings.Contains(err.Error(), "no message found") {
			return err
		}
	}
	return nil
}
