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
	// Linger is how long a mark stays at least, for records that come again and for processes that read late.
	Linger = time.Minute
	// gap is the pause in reading after which a process may have missed a mark. The rest of Linger is for clocks that differ.
	gap = Linger / 2
	// recordBytes bounds a record, so that a large result holds up other runs only briefly.
	recordBytes = 512 << 10
	// timeout bounds one write.
	timeout = 30 * time.Second
)

// Config of a Log.
type Config struct {
	Backend   backend.Browser
	Namespace string
	// Name is that of the side log, and Append stores a record there.
	Name   string
	Append func(context.Context, *backend.Record) error
	// OldestDue returns since when an unsettled record of the workflow has been due; zero: there is none.
	OldestDue func(context.Context) (time.Time, error)
}

// Log is the call log of one workflow in one process. Any goroutine may use it.
type Log struct {
	Config
	maxRecordBytes int // bytes of a record

	mu    sync.Mutex
	queue []*request

	// turn is held by the goroutine that writes and reads for all. It guards the fields below.
	turn   chan struct{}
	x      index
	looked time.Time // when the log was last read
	whole  bool      // the last reading has reached its end

	gapEnded atomic.Pointer[time.Time]
	sharing  sharing
	trimming trimming
}

// New returns a Log. It asks the backend nothing yet.
func New(c Config) *Log {
	const spare = 256 // for the key, and what a backend adds
	l := &Log{Config: c, maxRecordBytes: min(c.Backend.Limits().MaxRecordBytes-spare, recordBytes), turn: make(chan struct{}, 1), x: newIndex()}
	l.sharing.turn = make(chan struct{}, 1)
	return l
}

// request wants an entry written, unless that is nil, and the log read. Then it looks at the index.
type request struct {
	entry *entry
	look  func(*index) error
	done  chan error
}

// do serves a request together with all that have gathered while the last write lasted. No timer makes it wait for company.
func (l *Log) do(ctx context.Context, e *entry, look func(*index) error) error {
	r := &request{e, look, make(chan error, 1)}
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

// serve has the turn, and gives it back.
func (l *Log) serve(ctx context.Context, own *request) {
	defer func() { <-l.turn }()
	if len(own.done) > 0 {
		return
	}
	batch, record := l.take()
	defer func() { // after a panic
		for _, r := range batch {
			r.done <- errAbandoned
		}
	}()
	err := l.write(ctx, record)
	if err == nil {
		err = l.catchUp(ctx)
	}
	for ; len(batch) > 0; batch = batch[1:] {
		if r := batch[0]; err != nil || r.look == nil {
			r.done <- err
		} else {
			r.done <- r.look(&l.x)
		}
	}
}

// take returns the first requests whose entries fit into a record.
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
	return l.Append(ctx, &backend.Record{Key: "calls", Data: record}) // with one key they keep their order in a move
}

// catchUp reads the log to its end. After a gap it reads all anew, as entries in the index may have ended since.
func (l *Log) catchUp(ctx context.Context) error {
	for l.whole = false; !l.whole; {
		inStep := true
		err := l.Backend.Browse(ctx, l.Name, l.x.read, func(d *backend.Delivery) bool {
			l.x.see(d)
			inStep = l.isInStep()
			return inStep
		})
		if err != nil && !errors.Is(err, backend.ErrNotFound) {
			return err
		}
		l.whole = inStep && l.isInStep()
	}
	return nil
}

// isInStep notes that the backend has answered a reading. After a gap it empties the index, and reports false.
func (l *Log) isInStep() bool {
	was := l.looked
	l.looked = time.Now()
	if max(l.looked.Sub(was), l.looked.Round(0).Sub(was)) < gap { // the monotonic clock stands still while a machine is suspended
		return true
	}
	l.x = newIndex()
	l.gapEnded.Store(new(l.looked))
	return false
}

// MayHaveMissed reports whether another process may have ended a record without a trace in the log, while this one had fetched it
// and was frozen or cut off. since is the earliest time at which it can have been worked on.
func (l *Log) MayHaveMissed(since time.Time) bool {
	ended := l.gapEnded.Load()
	return ended != nil && time.Since(*ended) < Linger && ended.Sub(since) > gap
}
