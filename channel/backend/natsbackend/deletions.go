package natsbackend

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Browse takes every record of a side log for unsettled, and a dead letter may hold the ack floor for days. So where the server
// removes nothing (retention.go), a member of a side log deletes a record first, and acks it afterwards. If its process dies
// before the deletion, the record is delivered again, as after any lost ack.

// A server drops all its queued API requests once there are 10,000, so a process sends few deletions at a time.
const (
	deletionBatch   = 64
	deletionBatches = 8
)

// recordID names a record for ever. Its sequence alone does not, as a stream that has lost its end uses those sequences again.
type recordID struct {
	sequence uint64
	stored   int64 // Unix nanoseconds
}

// deletionQueue has a member's acked records that are yet to be deleted. It is guarded by member.mu.
type deletionQueue struct {
	records []*holding
	done    chan struct{} // nil unless deleteQueued runs
}

// queueDeletion has a record deleted and then acked. After a failure, tend calls it again. With m.mu held.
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

// deleteQueued works off the queue, up to the first failure.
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

// awaitDeletions waits for the deletions under way, so that acked records do not come back after an orderly stop.
func (m *member) awaitDeletions(ctx context.Context) {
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

// deleteRecords deletes those of the records that are still there, the oldest first.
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

// sequencesOf returns the sequences of the records, without those that may belong to other records by now. A record that is found
// vouches for those of the second before it, as no cluster loses records and recovers within that time.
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

// deleteSequences sends all its requests before it waits for their answers, so that they share entries of the Raft log.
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
