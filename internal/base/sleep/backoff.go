package sleep

import (
	"context"
	"time"
)

// Backoff yields the pauses between the tries of an operation: First, then twice as long each time,
// up to Max. It is for one goroutine.
type Backoff struct {
	First, Max time.Duration

	taken int // pauses since the last Reset
}

// Next returns the next pause.
func (b *Backoff) Next() time.Duration {
	b.taken++
	return Doubled(b.First, b.taken-1, b.Max)
}

// Wait waits for the next pause, and reports whether it did so to the end: false if ctx ended first.
func (b *Backoff) Wait(ctx context.Context) bool { return For(ctx, b.Next()) }

// Reset makes First the next pause again.
func (b *Backoff) Reset() { b.taken = 0 }

// Doubled returns first doubled n times, or most if that is less. It is Backoff for callers that count
// their tries themselves. It does not overflow, and a negative n counts as 0.
func Doubled(first time.Duration, n int, most time.Duration) time.Duration {
	if n = max(n, 0); first > most>>n {
		return most
	}
	return first << n
}
