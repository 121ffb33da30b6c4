package standalone

import (
	"context"
	"sync"
	"time"
)

// Counting the events left in removed channels can hold the reconciler's lock for seconds, so an edit of the YAML files interrupts the
// count. If edits had to wait, two of them could be applied as one. We need every version of a flow to match stored events to their steps.

// fullCountInterval is how long file changes may keep interrupting the counting of events. After that, one count runs to its end.
const fullCountInterval = time.Minute

// counting lets a change to the files interrupt the slow counting of removed channels' events. The zero value is ready for use.
type counting struct {
	mu     sync.Mutex
	edits  int // number of edits waiting for the reconciler's lock
	cancel context.CancelFunc
	since  time.Time // start of the first interrupted count; zero if the last count finished
}

// begin returns the context for one count of events. A file edit may cancel it. Call end afterwards; it returns false if the count was
// cancelled.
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

// lockForEdit acquires the reconciler's lock. If the lock's holder is counting events, it cancels that count first.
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
