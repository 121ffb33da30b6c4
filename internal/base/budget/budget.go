package budget

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Budget limits the bytes of memory in use. Create one with New. It is safe for concurrent use.
type Budget struct {
	mu    sync.Mutex
	total int64
	used  int64
	// turns lists the queues that have waiters, in round-robin order. Each namespace has two queues: callers of Acquire wait in the
	// "queues" map, and uploads wait in the "uploads" map.
	turns  []*queue
	queues map[string]*queue
	// nextWaits is set while the first waiter is blocked for lack of memory. New requests must not overtake it.
	nextWaits bool
	// growers is the FIFO queue of callers blocked in Grow. growersHold is the total that they already hold, in bytes.
	growers     []*grower
	growersHold int64

	uploads map[string]*uploads // keyed by namespace
	last    *uploads            // the most recently used entry of uploads
	pruneAt int                 // size of the uploads map at which idle namespaces are removed
	made    time.Time
}

// queue holds the waiters of one namespace, in arrival order.
type queue struct {
	namespace string
	waiters   []*waiter
	inTurn    bool // the queue is in Budget.turns
	// deficit is how many bytes the namespace may still take in this round (deficit round robin; Shreedhar and Varghese, 1995). A turn is
	// measured in bytes, not in requests, so that a namespace gets no larger share by sending larger events.
	deficit int64
}

type waiter struct {
	n       int64
	upload  *Upload // nil if the waiter called Acquire
	granted chan struct{}
	done    bool // the bytes were granted; guarded by Budget.mu
}

// quantum is how many bytes a namespace may take in one turn.
const quantum = 256 << 10

// New makes a budget of total bytes, at least 1.
func New(total int64) *Budget {
	return &Budget{
		total: max(total, 1), queues: make(map[string]*queue),
		uploads: make(map[string]*uploads), pruneAt: minPruneAt, made: time.Now(),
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

// TrySpare takes n bytes only if half of the budget stays free. It is for data that could be stored outside memory instead.
func (b *Budget) TrySpare(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.nextWaits || b.used+n > b.total/2 {
		return false
	}
	b.used += n
	return true
}

// Acquire waits for n bytes and takes them. If ctx ends first, it takes nothing and returns the context's error.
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
	b.grant() // try to serve w at once: the earlier waiters may be blocked only by their own namespace's upload limit
	b.makeRoom(w)
	b.mu.Unlock()
	if b.granted(ctx, w) {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if w.done {
		return nil // granted just as ctx ended, so the caller owns the bytes
	}
	// ctx has ended, so remove w from the queue now. Otherwise callers that time out and retry would pile up abandoned waiters
	// for as long as the budget is used up.
	q.waiters = slices.DeleteFunc(q.waiters, func(o *waiter) bool { return o == w })
	b.grant() // serve the waiters that w was blocking
	return context.Cause(ctx)
}

// granted blocks until w gets its bytes, and returns false if ctx ends first. While it waits, it evicts stalled uploads.
func (b *Budget) granted(ctx context.Context, w *waiter) bool {
	look := time.NewTicker(stallPollInterval)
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

// Force takes n bytes immediately, for data that is already in memory. If that exceeds the budget, later callers have to wait.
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

// grant gives free bytes to the waiters, taking the namespaces in turn. It stops at the first request that does not fit, so that small
// requests cannot starve a large one. But if an upload would exceed its namespace's limit, grant skips it and serves the other queues.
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

// leave removes q, which must be first, from b.turns.
func (b *Budget) leave(q *queue) {
	b.turns = b.turns[1:]
	q.inTurn, q.deficit = false, 0
	if b.queues[q.namespace] == q {
		delete(b.queues, q.namespace)
	}
}
