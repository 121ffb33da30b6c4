package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/fetch"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// TopicReader continuously reads a single-partition topic in order, so that all processes that read it reach the same state.
type TopicReader struct {
	c         *Cluster
	Partition Partition
	apply     func(offset int64, w *Record)
	// BatchApplied is called after each batch of records.
	BatchApplied func()
	// Skipped is called when Kafka has deleted records that we had not read yet. Reading resumes at the given offset.
	Skipped func(to int64)
	// Missing is called while the topic does not exist.
	Missing func()
	// Replaced is called when the topic was deleted and recreated. Truncated is called when the topic lost records that we had read. After
	// either, reading restarts at the first record.
	Replaced, Truncated func()
	log                 *slog.Logger

	mu       sync.Mutex
	id       TopicID // ID of the topic being read
	restarts int     // how often reading has restarted at the first record
	next     int64   // offset of the next record to apply
	lastErr  error   // why reading was interrupted; nil while it works
	changed  chan struct{}
	syncing  Batcher[*syncRequest]
}

type syncRequest struct {
	err  error
	done chan struct{}
}

// longPoll is how long the broker holds a request when there is nothing to read.
const longPoll = 5 * time.Second

func NewTopicReader(c *Cluster, topic string, log *slog.Logger, apply func(int64, *Record)) *TopicReader {
	t := &TopicReader{c: c, Partition: Partition{topic, 0}, apply: apply, log: log, changed: make(chan struct{})}
	t.BatchApplied, t.Skipped, t.Missing, t.Replaced, t.Truncated = func() {}, func(int64) {}, func() {}, func() {}, func() {}
	t.syncing = Batcher[*syncRequest]{Lanes: 1, Most: 1 << 20, Goroutines: c.goroutines, Run: func(requests []*syncRequest) {
		err := t.sync()
		for _, w := range requests {
			w.err = err
			close(w.done)
		}
	}}
	return t
}

var (
	errReplaced = fmt.Errorf("the topic was replaced by another one: %w", backend.ErrUnavailable)
	errMissing  = fmt.Errorf("the topic is missing, and is made anew: %w", backend.ErrUnavailable)
)

func (t *TopicReader) sync() error {
	t.mu.Lock()
	id, restarts, next := t.id, t.restarts, t.next
	t.mu.Unlock()
	end, err := t.c.Offsets(t.c.life, Latest, t.Partition)
	if err == nil && id != (TopicID{}) {
		// The end offset is meaningless if the topic was recreated. So after reading the offset, check that the topic's ID is unchanged.
		var now TopicID
		if now, err = t.c.TopicID(t.c.life, t.Partition); err == nil && now != id {
			err = errReplaced
		}
	}
	switch {
	case errors.Is(err, backend.ErrNotFound):
		err = errMissing
	case err == nil && end[0] < next:
		err = errReplaced
	}
	if err != nil {
		return err
	}
	return t.await(t.c.life, end[0], restarts)
}

// Sync waits until the reader has applied every record that was in the topic at the time of the call.
func (t *TopicReader) Sync(ctx context.Context) error {
	w := &syncRequest{done: make(chan struct{})}
	t.syncing.Add(w)
	select {
	case <-w.done:
		return w.err
	case <-ctx.Done():
		t.mu.Lock()
		defer t.mu.Unlock()
		return errors.Join(ContextError(ctx), t.lastErr)
	}
}

// Await waits until the reader has applied all records before offset.
func (t *TopicReader) Await(ctx context.Context, offset int64) error {
	t.mu.Lock()
	restarts := t.restarts
	t.mu.Unlock()
	return t.await(ctx, offset, restarts)
}

func (t *TopicReader) await(ctx context.Context, offset int64, restarts int) error {
	for {
		t.mu.Lock()
		next, changed, trouble, now := t.next, t.changed, t.lastErr, t.restarts
		t.mu.Unlock()
		if now != restarts {
			return errReplaced
		}
		if next >= offset {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return errors.Join(ContextError(ctx), trouble)
		case <-t.c.life.Done():
			return backend.ErrClosed
		}
	}
}

// Position returns the offset of the next record to apply.
func (t *TopicReader) Position() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.next
}

// Advance moves the reader forward to the given offset. It never moves backward.
func (t *TopicReader) Advance(to int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if to > t.next {
		t.next = to
		close(t.changed)
		t.changed = make(chan struct{})
	}
}

// Run reads the topic until the backend is closed.
func (t *TopicReader) Run() {
	backoff := sleep.Backoff{First: 10 * time.Millisecond, Max: time.Second}
	for t.c.life.Err() == nil {
		err := t.read()
		if t.c.life.Err() != nil {
			return
		}
		if err == nil {
			backoff.Reset()
			continue // the SASL session is expiring, so reconnect
		}
		t.mu.Lock()
		t.lastErr = fmt.Errorf("read topic %s: %w", t.Partition.Topic, err)
		t.mu.Unlock()
		t.log.Warn("kafka: reading a topic was interrupted; trying again", "topic", t.Partition.Topic, "error", err)
		if errors.Is(err, backend.ErrNotFound) {
			t.Missing()
		}
		backoff.Wait(t.c.life)
	}
}

// read opens a connection and consumes the topic until an error occurs. It returns nil if it stopped only because the SASL session is
// about to expire.
func (t *TopicReader) read() error {
	life := t.c.life
	ctx, cancel := context.WithTimeout(life, t.c.timeout)
	defer cancel()
	b, err := t.c.Leader(ctx, t.Partition)
	if err != nil {
		return err
	}
	l, err := t.c.dialer.connect(ctx, b.address)
	if err != nil {
		t.c.brokerLost(b)
		return err
	}
	defer l.close()
	id, err := l.topicID(ctx, t.Partition.Topic)
	if err != nil {
		t.c.Forget(t.Partition.Topic)
		return err
	}
	t.mu.Lock()
	before := t.id
	if before == (TopicID{}) {
		t.id = id
	}
	t.mu.Unlock()
	if before != (TopicID{}) && id != before {
		t.restart(id, t.Replaced)
	}
	for {
		if b.hasLeft() {
			t.c.Forget(t.Partition.Topic)
			return errLeft
		}
		if l.ended() {
			return nil
		}
		if err := t.poll(l); err != nil {
			if Retriable(err) || !errors.Is(err, errBatch) {
				t.c.Forget(t.Partition.Topic)
			}
			return err
		}
	}
}

func (t *TopicReader) poll(l *link) error {
	ctx, cancel := context.WithTimeout(t.c.life, longPoll+t.c.timeout)
	defer cancel()
	next := t.Position()
	b, err := l.raw(ctx, &fetch.Request{
		ReplicaID: -1, MaxWaitTime: int32(longPoll.Milliseconds()), MinBytes: 1, MaxBytes: fetchBytes, SessionEpoch: -1,
		Topics: fetchTopics([]fetchTarget{{t.Partition, next, fetchBytes}}),
	})
	if err != nil {
		return err
	}
	var answer fetchAnswer
	if err := parseFetch(b, &answer); err != nil {
		return err
	}
	for i := range answer.parts {
		p := &answer.parts[i]
		if p.Code == int16(kafka.OffsetOutOfRange) {
			return t.outOfRange(ctx)
		}
		if err := ErrorOf(p.Code); err != nil {
			return err
		}
		if err := t.take(p.Records); err != nil {
			return err
		}
	}
	return nil
}

// restart rewinds the reader to the start of the topic, which may have a new ID. It first calls notify(), in which the reader's owner
// discards the records read so far. That way, nobody sees the new topic ID together with data from the old topic.
func (t *TopicReader) restart(id TopicID, notify func()) {
	notify()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.id, t.next = id, 0
	t.restarts++
	close(t.changed)
	t.changed = make(chan struct{})
}

// outOfRange handles an OffsetOutOfRange error. If our offset is before the topic's start, old records were deleted, and the reader skips
// ahead. If our offset is past the end, Kafka has lost records, and the reader starts over.
func (t *TopicReader) outOfRange(ctx context.Context) error {
	start, err := t.c.Offsets(ctx, Earliest, t.Partition)
	if err == nil && start[0] <= t.Position() {
		t.log.Error("kafka: a topic has lost records that were read", "topic", t.Partition.Topic, "read up to", t.Position())
		if t.id == (TopicID{}) { // without topic IDs, assume the likelier cause: the topic was recreated
			t.restart(t.id, t.Replaced)
		} else {
			t.restart(t.id, t.Truncated)
		}
	} else if err == nil {
		t.log.Warn("kafka: records were removed before they were read", "topic", t.Partition.Topic, "up to", start[0])
		t.Skipped(start[0])
		t.Advance(start[0])
	}
	return err
}

// take applies the fetched records. It wakes waiting goroutines only once per batch, so that they resume together and their next requests
// can be batched too.
func (t *TopicReader) take(records []byte) error {
	next := t.Position()
	r := ReadBatches(records)
	for r.Next() {
		var w Record
		to := next
		for r.Record(&w) {
			if w.Offset >= next && !r.Control {
				t.apply(w.Offset, &w)
				to = w.Offset + 1
			}
		}
		if r.Err == nil {
			to = r.Last + 1
		}
		t.Advance(to)
		t.mu.Lock()
		t.lastErr = nil
		t.mu.Unlock()
		t.BatchApplied()
	}
	return r.Err
}
