// Package sleep waits for a time that can be cut short, and computes growing pauses between tries.
package sleep

import (
	"context"
	"time"
)

// For waits for d, and reports whether it did so to the end: false if ctx ended first.
func For(ctx context.Context, d time.Duration) bool {
	if d <= 0 { // without a timer: Go's race detector may crash where several are due at once in a synctest bubble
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
