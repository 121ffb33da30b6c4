package calllog

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

const (
	// Linger is the minimum time that the log remembers that a run has finished or reached a checkpoint (see Log.Finish). It gives slow
	// readers and redelivered runs time to find out.
	Linger = time.Minute
	// gap is how long a process may go without reading the log. After that it could miss an end marker, because markers may be trimmed
	// after Linger. Using only half of Linger allows for clock skew.
	gap = Linger / 2
	// recordBytes bounds a record, so that a large result holds up other runs only briefly.
	recordBytes = 512 << 10
	// timeout bounds one write.
	timeout = 30 * time.Second
)

type Config struct {
	Backend   backend.Browser
	Namespace string
	// Name is the name of the side log, and Append writes a record to it.
	Name   string
	Append func(context.Context, *backend.Record) error
	// OldestDue returns the earliest due time among the workflow's unacked records, or the zero time if there are none.
	OldestDue func(context.Context) (time.Time, error)
}

// Log is one process's handle on a workflow's call log. It is safe for concurrent use.
type Log struct {
	Config
	maxRecordBytes int

	mu    sync.Mutex
	queue []*request

	// turn is a lock held by the goroutine that serves the current batch. It guards the fields below.
	turn     chan struct{}
	x        index
	lastRead time.Time // when the log was last read
	caughtUp bool      // the last read reached the end of the log

	gapEnded atomic.Pointer[time.Time]
	sharing  sharing
	trimming trimming
}

// New returns a Log. It performs no I/O.
func New(c Config) *Log {
	const spare = 256 // bytes reserved for the record key and backend overhead
	l := &Log{Config: c, maxRecordBytes: min(c.Backend.Limits().MaxRecordBytes-spare, recordBytes), turn: make(chan struct{}, 1), x: newIndex()}
	l.sharing.turn = make(chan struct{}, 1)
	return l
}

// request is a queued operation: write the entry, read the log to its end, then call inspect on the index. The fields entry and
// inspect may be nil.
type request struct {
	entry   *entry
	inspect func(*index) error
	done    chan error
}

// do performs a request, batched with all others that were queued during the previous write. It never waits to fill a batch.
func (l *Log) do(ctx context.Context, e *entry, inspect func(*index) error) error {
	r := &request{e, inspect, make(chan error, 1)}
	l.mu.Lock()
	l.queue = append(l.queue, r)
	l.mu.Unlock()
	for {
		select {
		case err := <-r.done:
			return err
		case l.turn <- struct{}{}:
			l.serve(ctx, r)
		}
	}
}

var errAbandoned = fmt.Errorf("the write was abandoned: %w", backend.ErrUnavailable)

// serve processes one batch of requests. The caller must hold l.turn, which serve releases.
func (l *Log) serve(ctx context.Context, own *request) {
	defer func() { <-l.turn }()
	if len(own.done) > 0 {
		return
	}
	batch, record := l.take()
	defer func() { // after a panic, fail the remaining requests
		for _, r := range batch {
			r.done <- errAbandoned
		}
	}()
	err := l.write(ctx, record)
	if err == nil {
		err = l.catchUp(ctx)
	}
	for ; len(batch) > 0; batch = batch[1:] {
		if r := batch[0]; err != nil || r.inspect == nil {
			r.done <- err
		} else {
			r.done <- r.inspect(&l.x)
		}
	}
}

// take dequeues as many requests as fit into one record, and encodes that record.
func (l *Log) take() (batch []*request, record []byte) {
	l.mu.Lock()
	n, size := 0, 1
	for ; n < len(l.queue); n++ {
		if e := l.queue[n].entry; e != nil {
			if n > 0 && size+e.size() > l.maxRecordBytes {
				break
			}
			size += e.size()
		}
	}
	batch, l.queue = l.queue[:n], append([]*request(nil), l.queue[n:]...)
	l.mu.Unlock()
	record = make([]byte, 0, size)
	for _, r := range batch {
		if r.entry != nil {
			record = r.entry.appendTo(record)
		}
	}
	return batch, record
}

func (l *Log) write(ctx context.Context, record []byte) error {
	if len(record) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	// Give all records the same key, so that they stay in order if the log is moved to another backend.
	return l.Append(ctx, &backend.Record{Key: "calls", Data: record})
}

// catchUp reads the log to its end. After a long pause it rebuilds the index, because records may have been trimmed unread.
func (l *Log) catchUp(ctx context.Context) error {
	for l.caughtUp = false; !l.caughtUp; {
		inStep := true
		err := l.Backend.Browse(ctx, l.Name, l.x.read, func(d *backend.Delivery) bool {
			l.x.see(d)
			inStep = l.isInStep()
			return inStep
		})
		if err != nil && !errors.Is(err, backend.ErrNotFound) {
			return err
		}
		l.caughtUp = inStep && l.isInStep()
	}
	return nil
}

// isInStep is called when the log is read, and reports whether the index can still be trusted. If the previous read was too long ago,
// records may have been trimmed unread. It then clears the index and returns false.
func (l *Log) isInStep() bool {
	was := l.lastRead
	l.lastRead = time.Now()
	// Check the wall clock too (Round(0)), because the monotonic clock stands still while a machine is suspended.
	if max(l.lastRead.Sub(was), l.lastRead.Round(0).Sub(was)) < gap {
		return true
	}
	l.x = newIndex()
	l.gapEnded.Store(new(l.lastRead))
	return false
}

// MayHaveMissed reports whether this process has just recovered from a long freeze or disconnection. If so, another process may have
// finished the caller's run meanwhile, and the log may no longer show that. Pass the earliest time at which the caller's work could have
// started.
func (l *Log) MayHaveMissed(since time.Time) bool {
	ended := l.gapEnded.Load()
	return ended != nil && time.Since(*ended) < Linger && ended.Sub(since) > gap
}
