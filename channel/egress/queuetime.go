package egress

import (
	"context"
	"errors"
	"sync"
	"time"
)

// FoundNoPlace reports whether a request was not made, as it has waited in vain for a place at its server.
func FoundNoPlace(r *Result) bool { return r.Waited > 0 && errors.Is(r.Err, ErrNoPlace) }

// QueueTime measures how long requests wait for places, one at a time. Unlike Result.Waited it can be read meanwhile, by any goroutine.
type QueueTime struct {
	mu     sync.Mutex
	waited time.Duration
	since  time.Time // zero unless a request waits
}

type queueTimeKey struct{}

// In returns a context whose requests q measures.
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
