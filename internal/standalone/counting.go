package standalone

import (
	"context"
	"sync"
	"time"
)

// The events of removals are counted under the reconciler's lock, which takes seconds on a busy backend. An edit does not
// wait for that: else it would apply late, together with the next one, and events could not tell which step is which.

// countAtLeast is how often a count goes on to its end, however many edits come.
const countAtLeast = time.Minute

// counting lets edits interrupt a count. The zero value is ready for use.
type counting struct {
	mu     sync.Mutex
	edits  int // that wait for the reconciler's lock
	cancel context.CancelFunc
	since  time.Time // when the first of the interrupted counts began; zero if the last one has ended
}

// begin returns the context of a count. end reports whether the count went on to its end.
func (c *counting) begin(ctx context.Context) (_ context.Context, end func() (whole bool)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	if c.since.IsZero() {
		c.since = time.Now()
	}
	if time.Since(c.since) < countAtLeast {
		if c.cancel = cancel; c.edits > 0 {
			cancel()
		}
	}
	return ctx, func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		whole := ctx.Err() == nil
		if c.cancel = nil; whole {
			c.since = time.Time{}
		}
		cancel()
		return whole
	}
}

// lockForEdit takes the reconciler's lock, and interrupts a count that has it.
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
