package budget

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Budget is a byte budget. Make it with New. Its methods may be called from any
// goroutine.
type Budget struct {
	mu    sync.Mutex
	total int64
	used  int64
	// turns are the queues of namespaces that wait, the next first. queues has Acquire's queues by
	// namespace; Uploads have their own.
	turns  []*queue
	queues map[string]*queue
	// nextWaits is set while the next in line waits for room: nobody may overtake it.
	nextWaits bool
	// growers wait in Grow, the next first, and hold growersHold bytes.
	growers     []*grower
	growersHold int64

	uploads map[string]*uploads // by namespace
	last    *uploads            // the most recently used
	crowd   int                 // removes namespaces without an upload when uploads has so many
	made    time.Time
}

// queue has the waiters of one namespace, in order.
type queue struct {
	namespace string
	waiters   []*waiter
	inTurn    bool // it is in Budget.turns
	// deficit is how many bytes the namespace may still take in this round of turns (deficit round
	// robin: Shreedhar and Varghese, 1995): fair by bytes, not by count, so that small events do not
	// wait behind large ones of another namespace.
	deficit int64
}

type waiter struct {
	n       int64
	upload  *Upload // nil if the waiter called Acquire
	granted chan struct{}
	done    bool // granted; guarded by Budget.mu
}

// quantum is how many bytes a namespace may take in one turn.
const quantum = 256 << 10

// New makes a budget of total bytes, at least 1.
func New(total int64) *Budget {
	return &Budget{
		total: max(total, 1), queues: make(map[string]*queue),
		uploads: make(map[string]*uploads), crowd: leastCrowd, made: time.Now(),
	}
}

// Total returns the size of the budget in bytes.
func (b *Budget) Total() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.total
}

// SetTotal changes the size, to at least 1. If more than the new size is in use, later callers wait.
func (b *Budget) SetTotal(total int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.total = max(total, 1)
	b.grant()
}

// Free returns how many bytes are left. Because of Force it can be negative.
func (b *Budget) Free() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.total - b.used
}

// Used returns how many bytes are in use. Because of Force it can exceed Total.
func (b *Budget) Used() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// fits reports whether n more bytes may be used. A request larger than the whole budget fits when
// nothing else is in use, as it would wait for ever otherwise.
func (b *Budget) fits(n int64) bool { return b.used+n <= b.total || b.used == 0 }

// TryAcquire takes n bytes if they are free and nobody waits for them.
func (b *Budget) TryAcquire(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.nextWaits || !b.fits(n) {
		return false
	}
	b.used += n
	return true
}

// TrySpare takes n bytes if half of the budget is free afterwards. It is for data that need not be in memory.
func (b *Budget) TrySpare(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.nextWaits || b.used+n > b.total/2 {
		return false
	}
	b.used += n
	return true
}

// Acquire waits for n bytes. An error is the context's, and nothing was taken.
func (b *Budget) Acquire(ctx context.Context, namespace string, n int64) error {
	if err := ctx.Err(); err != nil {
		return context.Cause(ctx)
	}
	b.mu.Lock()
	if !b.nextWaits && b.fits(n) {
		b.used += n
		b.mu.Unlock()
		return nil
	}
	q := b.queues[namespace]
	if q == nil {
		q = &queue{namespace: namespace}
		b.queues[namespace] = q
	}
	return b.queueUp(ctx, q, &waiter{n: n, granted: make(chan struct{})})
}

// queueUp puts w into q, and waits until it is granted. It is called with b.mu held, and unlocks it.
func (b *Budget) queueUp(ctx context.Context, q *queue, w *waiter) error {
	if !q.inTurn {
		q.inTurn = true
		b.turns = append(b.turns, q)
	}
	q.waiters = append(q.waiters, w)
	b.grant() // all others may wait for their share, which is no reason for w to wait
	b.makeRoom(w)
	b.mu.Unlock()
	if b.granted(ctx, w) {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if w.done {
		return nil // granted at the same moment: it is the caller's
	}
	// Remove w entirely: callers that keep trying while the budget is used up must not fill the
	// memory with abandoned waiters.
	q.waiters = slices.DeleteFunc(q.waiters, func(o *waiter) bool { return o == w })
	b.grant() // the other waiters may have been waiting behind w
	return context.Cause(ctx)
}

// granted returns false if ctx ends before w is granted.
func (b *Budget) granted(ctx context.Context, w *waiter) bool {
	look := time.NewTicker(again)
	defer look.Stop()
	for {
		select {
		case <-w.granted:
			return true
		case <-ctx.Done():
			return false
		case <-look.C:
			b.mu.Lock()
			b.makeRoom(w)
			b.mu.Unlock()
		}
	}
}

// Force takes n bytes at once, beyond the budget if it must be. It is for data that is in memory
// already, and makes later callers wait.
func (b *Budget) Force(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used += n
}

// Release gives back n bytes.
func (b *Budget) Release(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used -= n
	b.grant()
}

// grant serves the namespaces in turn until the next in line does not fit. It
// stops there, so that a large request is not starved by small ones. Uploads that
// hold their share are passed by: others need not wait for them.
func (b *Budget) grant() {
	b.grantGrowers()
	b.nextWaits = false
	for passed := 0; passed < len(b.turns); {
		q := b.turns[0]
		if len(q.waiters) == 0 {
			b.leave(q)
			continue
		}
		w := q.waiters[0]
		if w.upload != nil && w.upload.beyondShare(w.n) {
			b.turns = append(b.turns[1:], q)
			passed++
			continue
		}
		passed = 0
		if q.deficit < w.n && len(b.turns) > 1 {
			q.deficit += quantum
			b.turns = append(b.turns[1:], q)
			continue
		}
		if !b.fits(w.n) {
			b.nextWaits = true
			return
		}
		b.used += w.n
		if w.upload != nil {
			w.upload.hold(w.n)
		}
		q.deficit = max(0, q.deficit-w.n)
		q.waiters = q.waiters[1:]
		w.done = true
		close(w.granted)
	}
}

// leave takes q, the next in turn, out of the line.
func (b *Budget) leave(q *queue) {
	b.turns = b.turns[1:]
	q.inTurn, q.deficit = false, 0
	if b.queues[q.namespace] == q {
		delete(b.queues, q.namespace)
	}
}
