// Package sleep provides a cancellable sleep and exponential backoff.
package sleep

import (
	"context"
	"time"
)

// For sleeps for d. It returns false if ctx ends first.
func For(ctx context.Context, d time.Duration) bool {
	if d <= 0 { // avoid a timer: the race detector may crash if several timers fire at once in a synctest bubble
		return ctx.Err() == nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
