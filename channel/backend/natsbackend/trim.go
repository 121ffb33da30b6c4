package natsbackend

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A stream with the "limits" retention policy keeps its records until a client removes them. Every process removes acked records
// in periodic passes. No lease is needed, because removing an acked record twice is harmless.
//
//	a log's records   1 2 3 4 5 6 7 8
//	acked             x x x   x x
//	                  '-+-'   '+'
//	                    |      '-- after an unacked record: deleted one by one, by the process that acked them
//	                    '--------- before the first record that any consumer still needs: purged together
//
// A purge has a side effect: the server forgets which records were nacked, and redelivers them only after AckWait. That does not
// reorder an ordered log, because the subscriber that leads the group first waits for all unacked records (see order.recover).

const (
	// largeLog is the size in bytes above which every cleanup round purges a log's acked records. Smaller logs wait longer, because each
	// purge makes all consumers recount their backlog.
	largeLog = 256 << 10
	// listPause limits the load of listing consumers. After listing n consumers, trimOnce sleeps for n times this long.
	listPause = 2 * time.Millisecond
	// emptySlowdown stretches the pause for an empty stream that this process does not use. Hosted servers charge for traffic.
	emptySlowdown = 10
	// trimWarnAfter is how long trimming must keep failing before a warning is logged. Brief failures are normal during elections.
	trimWarnAfter = time.Minute
)

// trimmer removes the acked records of one stream.
type trimmer struct {
	shard *shard

	mu   sync.Mutex
	acks map[string]map[uint64]localAck // keyed by consumer and sequence; kept until the ack floor passes them

	used    atomic.Bool  // this process has changed the stream since the last pass
	growing atomic.Int64 // number of logs that cannot be trimmed; see Backend.Growing

	// Only the Backend.trim goroutine uses the fields below.
	logs          map[string]trimmedLog // by subject, as of the last pass
	members       []*member             // the subscribers of side logs, and the subscribers that hold records; see skipped.go
	last, failing time.Time
	pause         time.Duration
}

// localAck is an ack sent by this process. It holds when the record was stored and when it was acked, in Unix nanoseconds.
type localAck struct{ stored, acked int64 }

type trimmedLog struct {
	readers       int
	floor, purged uint64
	side          *entry // nil unless the log is a side log
	checked       uint64 // the last ack floor below which the side log had no skipped record
	adopting      *lease // the right to redeliver records that NATS skipped; nil until first needed
}

// acked remembers an ack, so that the record can be removed even while an earlier record is still unacked. We must track this ourselves,
// because the server reports only the sequence up to which everything is acked.
func (t *trimmer) acked(consumer string, m *metadata) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.acks == nil {
		t.acks = make(map[string]map[uint64]localAck)
	}
	if t.acks[consumer] == nil {
		t.acks[consumer] = make(map[uint64]localAck)
	}
	// Limit the memory used. If we drop an ack here, its record is just removed later, once all earlier records are acked too.
	if acks := t.acks[consumer]; len(acks) < maxRecentAcks {
		acks[m.sequence] = localAck{m.stored.UnixNano(), time.Now().UnixNano()}
	}
}

// acksOf returns a copy of the consumer's acks, keyed by sequence.
func (t *trimmer) acksOf(consumer string) map[uint64]localAck {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.acks[consumer])
}

func (t *trimmer) hasAcks() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.acks) > 0
}

// forgetAcks forgets the selected acks.
func (t *trimmer) forgetAcks(selected func(consumer string, sequence uint64, a localAck) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.acks, func(consumer string, acks map[uint64]localAck) bool {
		maps.DeleteFunc(acks, func(sequence uint64, a localAck) bool { return selected(consumer, sequence, a) })
		return len(acks) == 0
	})
}

// stragglers returns the records that all the given consumers have acked, but that a purge cannot remove because an earlier record is still
// unacked. The server does not report such acks, so stragglers relies on the acks that this process sent before the given time.
func (t *trimmer) stragglers(readers []*jetstream.ConsumerInfo, before time.Time) map[uint64]recordID {
	t.mu.Lock()
	defer t.mu.Unlock()
	found := make(map[uint64]recordID)
	for _, c := range readers {
		for sequence, a := range t.acks[c.Name] {
			needs := func(other *jetstream.ConsumerInfo) bool {
				return sequence > ackFloor(other) && t.acks[other.Name][sequence].stored != a.stored
			}
			if a.acked < before.UnixNano() && !slices.ContainsFunc(readers, needs) {
				found[sequence] = recordID{sequence, a.stored}
			}
		}
	}
	return found
}

// ackFloor returns the stream sequence up to which a consumer is done: each record was acked, or precedes the consumer's start.
func ackFloor(c *jetstream.ConsumerInfo) uint64 {
	floor := max(c.AckFloor.Stream, startOf(c)-1)
	if c.NumAckPending == 0 && !lacksPending(c) {
		return max(floor, c.Delivered.Stream)
	}
	return floor
}

// readersOf returns the consumers whose filter matches subject, including other programs' consumers.
func readersOf(subject string, all []*jetstream.ConsumerInfo) (readers []*jetstream.ConsumerInfo) {
	matches := func(filter string) bool { return filter == "" || server.SubjectsCollide(filter, subject) }
	for _, c := range all {
		if many := c.Config.FilterSubjects; slices.ContainsFunc(many, matches) || len(many) == 0 && matches(c.Config.FilterSubject) {
			readers = append(readers, c)
		}
	}
	return readers
}

// lowestFloor returns the sequence up to which all the given consumers have acked. A consumer that was just created may be missing from the
// list, and may need the newest records. So pass the stream's last sequence from before the listing: the result never exceeds it.
func lowestFloor(readers []*jetstream.ConsumerInfo, last uint64) uint64 {
	for _, c := range readers {
		last = min(last, ackFloor(c))
	}
	return last
}

// trimPauses returns three pauses to use between rounds of removing acked records: "busy" if some log is large, "usual" if all
// logs are small, and "idle" if there is nothing to remove.
func (c *Config) trimPauses() (busy, usual, idle time.Duration) {
	return c.AckWait / 10, c.AckWait / 2, 3 * c.AckWait
}

// trim periodically removes acked records from the streams until the Backend is closed.
func (b *Backend) trim() {
	busy, _, _ := b.config.trimPauses()
	for sleep.For(b.ctx, busy) {
		b.eachMember(func(m *member) {
			m.mu.Lock()
			defer m.mu.Unlock()
			if t := &b.shards[m.entry.shard].trim; m.deletions != nil || len(m.held) > 0 {
				t.members = append(t.members, m)
			}
		})
		for n := range b.names.streams {
			b.shards[n].trim.trimIfDue(b.ctx)
		}
	}
}

// Growing returns the number of logs whose acked records could not be removed for over a minute.
func (b *Backend) Growing() (logs int) {
	for n := range b.shards {
		logs += int(b.shards[n].trim.growing.Load())
	}
	return logs
}

// trimIfDue makes a pass if the pause since the last pass is over.
func (t *trimmer) trimIfDue(ctx context.Context) {
	_, usual, _ := t.shard.b.config.trimPauses()
	// A NATS bug can mark a record as acked while we are still working on it, and another process would then purge the record.
	// trimOnce detects this bug, so run it more often while we have unacked records of a channel's log in this stream.
	holds := slices.ContainsFunc(t.members, func(m *member) bool { return m.deletions == nil })
	pause := t.pause
	if len(t.logs) == 0 && len(t.members) == 0 && t.failing.IsZero() && !t.used.Load() {
		pause *= emptySlowdown
	}
	if since := time.Since(t.last); since >= pause || since >= usual && (holds || t.hasAcks()) {
		t.last = time.Now()
		t.used.Store(false)
		t.report(t.trimOnce(ctx))
	}
	t.members = nil
}

func (t *trimmer) report(err error) {
	s := t.shard
	if err == nil || s.b.ctx.Err() != nil {
		t.failing = time.Time{}
		t.growing.Store(0)
		return
	}
	if _, t.pause, _ = s.b.config.trimPauses(); t.failing.IsZero() {
		t.failing = time.Now()
	}
	if time.Since(t.failing) > trimWarnAfter && t.growing.Swap(int64(max(1, len(t.logs)))) == 0 {
		s.b.config.Logger.Warn("settled records are not removed: see that the user may purge the stream, and that each of its consumers has a leader",
			"stream", s.b.names.shardStream(s.number), "error", err)
	}
}

// trimOnce removes acked records from all logs of the shard, and sets the pause before its next call.
func (t *trimmer) trimOnce(ctx context.Context) error {
	s := t.shard
	_, _, t.pause = s.b.config.trimPauses()
	stream, err := s.info(ctx, s.b.names.logSubject(">"))
	if err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
		return err
	}
	var consumers []*jetstream.ConsumerInfo
	if len(stream.State.Subjects) > 0 {
		if consumers, err = s.listConsumers(ctx, stream.State.Consumers); err != nil {
			return err
		}
		defer sleep.For(ctx, time.Duration(len(consumers))*listPause)
	}
	floors := make(map[string]uint64, len(consumers))
	for _, c := range consumers {
		if stream.Config.Retention == jetstream.LimitsPolicy && stream.State.Subjects[c.Config.FilterSubject] > 0 {
			floors[c.Name] = ackFloor(c)
		}
	}
	t.forgetAcks(func(consumer string, sequence uint64, a localAck) bool {
		floor, needed := floors[consumer]
		return sequence <= floor || !needed && a.acked < t.last.UnixNano()
	})
	logs := make(map[string]trimmedLog, len(stream.State.Subjects))
	for subject := range stream.State.Subjects {
		if logs[subject], err = t.trimLog(ctx, stream, subject, readersOf(subject, consumers)); err != nil {
			return err
		}
	}
	t.logs = logs
	return nil
}

// trimLog removes a log's acked records. A record must show as acked in two consecutive calls, so that one wrong response during an
// election cannot lose it.
func (t *trimmer) trimLog(ctx context.Context, stream *jetstream.StreamInfo, subject string, readers []*jetstream.ConsumerInfo) (now trimmedLog, err error) {
	s := t.shard
	state := &stream.State
	busy, usual, _ := s.b.config.trimPauses()
	pause, minAge := usual, 3*usual
	size := state.Subjects[subject] * (state.Bytes / max(state.Msgs, 1))
	if size >= largeLog || s.b.maxBytes > 0 && int64(state.Bytes) > s.b.maxBytes/4 {
		pause, minAge = busy, 0
	}
	was, known := t.logs[subject]
	now = was
	now.readers, now.floor = len(readers), lowestFloor(readers, state.LastSeq)
	// Find out whether this subject belongs to a side log, and cache the answer. A side log without consumers may have been deleted, so
	// look it up again.
	if !known || now.side != nil && len(readers) == 0 {
		if now.side, err = s.b.sideLogAt(ctx, subject); err != nil {
			return now, err
		}
	}
	switch {
	case stream.Config.Retention != jetstream.LimitsPolicy:
	case now.side != nil:
		// Subscribers of a side log delete each record that they ack. A record that is still stored is therefore unacked, even if NATS says
		// otherwise (skipped.go). So purge only the records from before the consumer's start, which nobody will receive.
		_, group, _, _ := backend.ParseSideLog(now.side.Name)
		own := slices.IndexFunc(readers, func(c *jetstream.ConsumerInfo) bool { return c.Name == consumer(now.side.Incarnation, group) })
		if own < 0 {
			now.floor = 0
			return now, nil
		}
		now.floor = min(now.floor, startOf(readers[own])-1)
		if err := t.rescue(ctx, &now, readers[own], state.Subjects[subject]); err != nil {
			return now, err
		}
	case t.deposeForgetful(ctx, readers):
		now.floor = 0 // the ack floor may be wrong, so purge nothing until two more passes have read it
		return now, nil
	}
	if floor := min(was.floor, now.floor); floor > now.purged {
		if slices.ContainsFunc(readers, func(c *jetstream.ConsumerInfo) bool { return isStalled(c, busy) }) {
			now.purged, err = s.deleteUpTo(ctx, subject, floor)
		} else {
			now.purged, err = s.purge(ctx, subject, floor, minAge)
		}
		if err != nil {
			return now, err
		}
	}
	if now.floor > now.purged {
		t.pause = min(t.pause, pause)
	}
	stragglers := t.stragglers(readers, t.last.Add(-usual))
	if len(stragglers) == 0 || now.readers != was.readers {
		return now, nil
	}
	t.pause = min(t.pause, pause)
	if err := s.deleteRecords(ctx, slices.Collect(maps.Values(stragglers))); err != nil {
		return now, err
	}
	t.forgetAcks(func(_ string, sequence uint64, a localAck) bool { return stragglers[sequence].stored == a.stored })
	return now, nil
}

// isStalled reports whether a consumer has unacked records but no recent delivery. Purging its log is then unsafe because of a NATS bug: if
// the consumer gets a new leader during the purge, that leader forgets the unacked records.
func isStalled(c *jetstream.ConsumerInfo, while time.Duration) bool {
	return (c.NumAckPending > 0 || lacksPending(c)) && (c.Delivered.Last == nil || c.TimeStamp.Sub(*c.Delivered.Last) > while)
}

// deleteUpTo deletes records one by one up to the given sequence, for logs that are unsafe to purge. That is slow, so one call
// deletes a limited number, and returns the sequence that it reached.
func (s *shard) deleteUpTo(ctx context.Context, subject string, floor uint64) (last uint64, _ error) {
	var records []recordID
	for last < floor && len(records) < 16*deletionBatch {
		r, err := s.find(ctx, fields{"seq": last + 1, "next_by_subj": subject})
		if err != nil {
			return 0, err
		}
		if last = floor; r.sequence != 0 && r.sequence <= floor {
			records, last = append(records, r), r.sequence
		}
	}
	return last, s.deleteRecords(ctx, records)
}

// purge removes a subject's records up to the given sequence, and returns the sequence up to which the subject is now empty. It
// removes nothing while the oldest record is younger than minAge.
func (s *shard) purge(ctx context.Context, subject string, floor uint64, minAge time.Duration) (uint64, error) {
	first, err := s.find(ctx, fields{"seq": 1, "next_by_subj": subject})
	switch {
	case err != nil:
		return 0, err
	case first.sequence == 0 || first.sequence > floor:
		return floor, nil
	case minAge > 0 && time.Since(time.Unix(0, first.stored)) < minAge:
		return first.sequence - 1, nil
	}
	defer s.touch()
	// Use a timeout too short for a retry. A retried purge could run during a leader election, and make NATS forget unacked records.
	ctx, cancel := context.WithTimeout(ctx, s.b.config.RequestTimeout/askTries)
	defer cancel()
	return floor, s.request(ctx, "STREAM.PURGE", fields{"filter": subject, "seq": floor + 1}, nil)
}
