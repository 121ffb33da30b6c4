package egress

import (
	"context"
	"errors"
	"sync"
	"time"
)

// FoundNoPlace reports whether a request was not sent because it gave up waiting for a slot at its server.
func FoundNoPlace(r *Result) bool { return r.Waited > 0 && errors.Is(r.Err, ErrNoPlace) }

// QueueTime adds up how long a series of requests, sent one at a time, waits for concurrency slots. Any goroutine can read it,
// even while a request is still waiting.
type QueueTime struct {
	mu     sync.Mutex
	waited time.Duration
	since  time.Time // start of the current wait, or zero
}

type queueTimeKey struct{}

// In returns a context that makes requests record their waiting time in q.
func (q *QueueTime) In(ctx context.Context) context.Context {
	return context.WithValue(ctx, queueTimeKey{}, q)
}

// Take returns the time waited since the last Take.
func (q *QueueTime) Take() (waited time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if waited, q.waited = q.waited, 0; !q.since.IsZero() {
		now := time.Now()
		waited, q.since = waited+now.Sub(q.since), now
	}
	return waited
}

func (q *QueueTime) start(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.since = now
}

func (q *QueueTime) stop() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waited, q.since = q.waited+time.Since(q.since), time.Time{}
}

// Queued returns r.Waited in whole milliseconds, for display. Rounding down hides the microseconds that it takes to get a free slot.
func (r *Result) Queued() time.Duration { return r.Waited.Truncate(time.Millisecond) }
