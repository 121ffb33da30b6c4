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

// TopicReader reads a topic that has one partition, in order and without end. So all processes that
// read it see the same records, and reach the same state.
type TopicReader struct {
	c         *Cluster
	Partition Partition
	apply     func(offset int64, w *Record)
	// BatchApplied is called after each batch of records.
	BatchApplied func()
	// Skipped is called when records were removed before they were read.
	Skipped func(to int64)
	// Missing is called while the topic does not exist.
	Missing func()
	// Replaced is called when another topic has taken the name, and Truncated when the topic has lost records
	// that were read. The reader then begins again at the first record.
	Replaced, Truncated func()
	log                 *slog.Logger

	mu      sync.Mutex
	id      TopicID // of the topic that is read
	lives   int     // how often it was replaced
	next    int64   // everything before it is applied
	lastErr error   // why reading was interrupted; nil while it works
	changed chan struct{}
	syncing Batcher[*syncRequest]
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
	id, lives, next := t.id, t.lives, t.next
	t.mu.Unlock()
	end, err := t.c.Offsets(t.c.life, Latest, t.Partition)
	if err == nil && id != (TopicID{}) {
		// Ask for the id after the offset: if the id is the same, so is the topic that the offset belongs to.
		var now TopicID
		if now, err = t.c.topicID(t.c.life, t.Partition); err == nil && now != id {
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
	return t.await(t.c.life, end[0], lives)
}

// Sync returns once everything is applied that was in the topic when it was called.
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

// Await returns once everything before an offset is applied.
func (t *TopicReader) Await(ctx context.Context, offset int64) error {
	t.mu.Lock()
	lives := t.lives
	t.mu.Unlock()
	return t.await(ctx, offset, lives)
}

func (t *TopicReader) await(ctx context.Context, offset int64, lives int) error {
	for {
		t.mu.Lock()
		next, changed, trouble, now := t.next, t.changed, t.lastErr, t.lives
		t.mu.Unlock()
		if now != lives {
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

// Position returns the offset before which everything is applied.
func (t *TopicReader) Position() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.next
}

// Advance has the reader go on at an offset, unless it is there already.
func (t *TopicReader) Advance(to int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if to > t.next {
		t.next = to
		close(t.changed)
		t.changed = make(chan struct{})
	}
}

// Run reads until the backend's life ends.
func (t *TopicReader) Run() {
	backoff := sleep.Backoff{First: 10 * time.Millisecond, Max: time.Second}
	for t.c.life.Err() == nil {
		err := t.read()
		if t.c.life.Err() != nil {
			return
		}
		if err == nil {
			backoff.Reset()
			continue // on a new connection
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

// read reads on one connection until that breaks. It returns nil if the connection's login has
// ended.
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

// restart has the reader begin anew at the first record. It calls tell before it changes the id, so that
// nobody takes the records applied so far for the state of the new topic.
func (t *TopicReader) restart(id TopicID, tell func()) {
	tell()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.id, t.next = id, 0
	t.lives++
	close(t.changed)
	t.changed = make(chan struct{})
}

// outOfRange is called when the topic does not have the next record to read: the record was removed, or the
// topic has lost records that were read.
func (t *TopicReader) outOfRange(ctx context.Context) error {
	start, err := t.c.Offsets(ctx, Earliest, t.Partition)
	if err == nil && start[0] <= t.Position() {
		t.log.Error("kafka: a topic has lost records that were read", "topic", t.Partition.Topic, "read up to", t.Position())
		if t.id == (TopicID{}) { // without ids, a lost topic is likelier than lost records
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

// take applies batches of records. Callers of await go on after each batch, together, so that
// the lookups which they need next go out in few requests.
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
