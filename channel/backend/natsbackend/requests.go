package natsbackend

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// maxAdminRequests limits the administrative requests in flight. Startup sends thousands, and a busy broker could not answer
	// them all within RequestTimeout if they were sent at once.
	maxAdminRequests = 64
	// maxListChanges is how many streams may have their subjects changed at once. With many logs, one change occupies a server
	// core for a second. Further changes are batched in the meantime.
	maxListChanges = 2
	// Adding subjects to a stream is slow, so we batch them: an update waits for the other logs that are being created. It waits up to 1 s
	// (gatherLimit), plus another second for every 1,000 of those logs (gatherMany).
	gatherLimit = time.Second
	gatherMany  = 1000
	// askTries is how many attempts ask() may make within one request's timeout.
	askTries = 5
	// timeoutTries is the maximum number of attempts at an idempotent operation that keeps timing out.
	timeoutTries = 3
)

// semaphore limits the number of requests in flight. A request's timeout starts once it has a slot.
type semaphore chan struct{}

// ahead returns a context whose requests bypass the semaphores. Use it for work that the queued requests depend on.
func ahead(ctx context.Context) context.Context { return context.WithValue(ctx, aheadKey{}, true) }

type aheadKey struct{}

// take acquires a slot and returns a function that releases it.
func (t semaphore) take(ctx context.Context) (end func(), err error) {
	if ctx.Value(aheadKey{}) != nil {
		return func() {}, nil
	}
	select {
	case t <- struct{}{}:
		return func() { <-t }, nil
	case <-ctx.Done():
		return nil, contextError(ctx)
	}
}

// ask sends an idempotent request and retries it on timeout, because a cluster node that dies never responds.
func ask[T any](ctx context.Context, t semaphore, limit time.Duration, question func(context.Context) (T, error)) (answer T, err error) {
	end, err := t.take(ctx)
	if err != nil {
		return answer, err
	}
	defer end()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		try, cancel := context.WithTimeout(ctx, limit/askTries)
		answer, err := question(try)
		cancel()
		if ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
			return answer, err
		}
	}
}

// shouldRetry reports whether to retry after the given number of failed tries. Only timeouts are retried, until ctx is done.
func shouldRetry(ctx context.Context, err error, tries int) bool {
	return tries < timeoutTries && ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded)
}

// callCounter counts calls in flight, such as those that add logs to the catalog.
type callCounter struct {
	mu   sync.Mutex
	n    int
	gone chan struct{} // closed when n is 0 again
}

func (c *callCounter) enter() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.n == 0 {
		c.gone = make(chan struct{})
	}
	c.n++
}

func (c *callCounter) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.n--; c.n == 0 {
		close(c.gone)
	}
}

// wait blocks until no call is in flight, or until the limit has passed. Many calls need more time, so the limit is doubled if gatherMany
// calls are in flight, tripled for twice as many, and so on.
func (c *callCounter) wait(ctx context.Context, limit time.Duration) {
	c.mu.Lock()
	n, gone := c.n, c.gone
	c.mu.Unlock()
	if n == 0 {
		return
	}
	t := time.NewTimer(limit * time.Duration(1+n/gatherMany))
	defer t.Stop()
	select {
	case <-gone:
	case <-t.C:
	case <-ctx.Done():
	}
}
