package streams

import (
	"context"
	"maps"
	"sync"

	"golang.org/x/sync/semaphore"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

const (
	maxWrites = 256
	// maxUnstoredBytes limits the records that wait for their write. Each counts recordOverhead more than its size.
	maxUnstoredBytes = 4 << 20
	recordOverhead   = 2 << 10
	// maxUncommitted limits the records that a crash repeats.
	maxUncommitted = 16384
)

// window stores records concurrently, but one at a time for each key, and finds the offsets below which all records are stored.
type window struct {
	// store returns false if it has given up. It must then do so for all later records too.
	store  func(*driver.Record) bool
	budget *budget.Budget

	bytes, uncommitted *semaphore.Weighted
	advanced           chan struct{} // signals that there is something to commit; capacity 1
	working            sync.WaitGroup

	mu       sync.Mutex
	workers  int
	unstored int64
	ready    []*entry
	lastOf   map[string]*entry // the newest unstored record of each key
	open     map[driver.Partition][]*entry
	prefix   map[driver.Partition]int64 // the offsets to commit
	inPrefix int64                      // the entries that prefix has passed
}

// entry is a record, or a range of offsets without records.
type entry struct {
	partition driver.Partition
	next      int64
	record    *driver.Record // nil once it is stored
	key       string
	size      int64
	follower  *entry // the next record of the key
}

func newWindow(b *budget.Budget, store func(*driver.Record) bool) *window {
	return &window{
		store: store, budget: b, bytes: semaphore.NewWeighted(maxUnstoredBytes), uncommitted: semaphore.NewWeighted(maxUncommitted),
		advanced: make(chan struct{}, 1), lastOf: map[string]*entry{}, open: map[driver.Partition][]*entry{}, prefix: map[driver.Partition]int64{},
	}
}

// add waits for room, and begins to store r. If r is nil, add only notes that no record is missing below next.
func (w *window) add(ctx context.Context, p driver.Partition, next int64, r *driver.Record) error {
	e := &entry{partition: p, next: next, record: r}
	if r != nil {
		e.key, e.size = r.Event.Get("partitionkey"), int64(event.RecordSize(r.Event)+recordOverhead)
	}
	if w.uncommitted.Acquire(ctx, 1) != nil || w.bytes.Acquire(ctx, min(e.size, maxUnstoredBytes)) != nil {
		return context.Cause(ctx)
	}
	w.budget.Force(e.size)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open[p] = append(w.open[p], e); r == nil {
		w.advance(p)
		return nil
	}
	w.unstored++
	if e.key != "" {
		last := w.lastOf[e.key]
		if w.lastOf[e.key] = e; last != nil {
			last.follower = e
			return nil
		}
	}
	if w.workers == maxWrites {
		w.ready = append(w.ready, e)
		return nil
	}
	w.workers++
	w.working.Go(func() { w.work(e) })
	return nil
}

func (w *window) work(e *entry) {
	for e != nil {
		stored := w.store(e.record)
		w.budget.Release(e.size)
		w.bytes.Release(min(e.size, maxUnstoredBytes))
		e = w.finish(e, stored)
	}
}

// finish returns the worker's next record, or nil.
func (w *window) finish(e *entry, stored bool) (next *entry) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.unstored--; stored {
		e.record = nil
		w.advance(e.partition)
	}
	if e.follower != nil {
		// Let the other keys go first. Neighbours of one key in the flow's log would each take a slot, and only one could be called.
		w.ready = append(w.ready, e.follower)
	} else {
		delete(w.lastOf, e.key)
	}
	if len(w.ready) == 0 {
		w.workers--
		return nil
	}
	next, w.ready = w.ready[0], w.ready[1:]
	return next
}

// advance moves a partition's prefix past its stored records. w.mu must be held.
func (w *window) advance(p driver.Partition) {
	open, n := w.open[p], 0
	for n < len(open) && open[n].record == nil {
		n++
	}
	if n == 0 {
		return
	}
	w.prefix[p], w.open[p], w.inPrefix = open[n-1].next, open[n:], w.inPrefix+int64(n)
	select {
	case w.advanced <- struct{}{}:
	default:
	}
}

func (w *window) countUnstored() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.unstored
}

// commit commits the offsets that have advanced since the last successful commit. Calls must not overlap.
func (w *window) commit(ctx context.Context, to driver.Reader) error {
	w.mu.Lock()
	offsets, n := maps.Clone(w.prefix), w.inPrefix
	w.mu.Unlock()
	if n == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := to.Commit(ctx, offsets); err != nil {
		return err
	}
	w.uncommitted.Release(n)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inPrefix -= n
	maps.DeleteFunc(w.prefix, func(p driver.Partition, next int64) bool { return offsets[p] == next })
	return nil
}
