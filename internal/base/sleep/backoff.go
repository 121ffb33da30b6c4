package sleep

import (
	"context"
	"time"
)

// Backoff produces exponential retry delays, starting at First and doubling up to Max. It is not safe for concurrent use.
type Backoff struct {
	First, Max time.Duration

	taken int // pauses since the last Reset
}

// Next returns the next pause.
func (b *Backoff) Next() time.Duration {
	b.taken++
	return Doubled(b.First, b.taken-1, b.Max)
}

// Wait sleeps for the next pause. It returns false if ctx ends first.
func (b *Backoff) Wait(ctx context.Context) bool { return For(ctx, b.Next()) }

// Reset makes First the next pause again.
func (b *Backoff) Reset() { b.taken = 0 }

// Doubled doubles the first delay n times, up to the given limit. It is a stateless Backoff for callers that count their own
// attempts. It does not overflow, and a negative n counts as 0.
func Doubled(first time.Duration, n int, limit time.Duration) time.Duration {
	if n = max(n, 0); first > limit>>n {
		return limit
	}
	return first << n
}
