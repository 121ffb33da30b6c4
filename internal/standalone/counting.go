package standalone

import (
	"context"
	"sync"
	"time"
)

// The events of removed channels are counted under the reconciler's lock, which takes seconds on a busy backend. Edits interrupt
// the count. A delayed edit would merge with the next edit, and stored events could then not be matched to their steps.

// fullCountInterval is how often a count is allowed to finish, however many edits arrive.
const fullCountInterval = time.Minute

// counting lets edits interrupt a count. The zero value is ready for use.
type counting struct {
	mu     sync.Mutex
	edits  int // number of edits waiting for the reconciler's lock
	cancel context.CancelFunc
	since  time.Time // start of the first interrupted count; zero if the last count finished
}

// begin starts a count and returns its context. end reports whether the count finished without interruption.
func (c *counting) begin(ctx context.Context) (_ context.Context, end func() (complete bool)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	if c.since.IsZero() {
		c.since = time.Now()
	}
	if time.Since(c.since) < fullCountInterval {
		if c.cancel = cancel; c.edits > 0 {
			cancel()
		}
	}
	return ctx, func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		complete := ctx.Err() == nil
		if c.cancel = nil; complete {
			c.since = time.Time{}
		}
		cancel()
		return complete
	}
}

// lockForEdit acquires the reconciler's lock, interrupting any count that holds it.
func (c *counting) lockForEdit(lock *sync.Mutex) {
	c.mu.Lock()
	if c.edits++; c.cancel != nil {
		c.cancel()
	}
	c.mu.Unlock()
	lock.Lock()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.edits--
}
