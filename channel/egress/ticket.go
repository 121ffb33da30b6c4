package egress

import (
	"cmp"
	"context"
	"net/http"
	"time"
)

// Ticket is a permit for one request under a per-key limit. The caller does the counting; the Client only waits for the turn.
type Ticket interface {
	// Await waits for the request's turn and then calls acquire, which waits for a slot at the server. alone is true if no other
	// request with this key is in flight. Await returns ErrNoPlace if the turn will not come soon.
	Await(ctx context.Context, acquire func(alone bool) error) error
}

// acquire waits until r may be sent, and returns the lane that holds its slot. Calls pass their URL path, and events Target.Rate.
func (e *endpoint) acquire(ctx context.Context, r *Request, path string, rate float64) (*lane, time.Duration, error) {
	if r.Ticket != nil {
		return e.acquireWith(ctx, r.Ticket, path, rate)
	}
	return e.pool.limiter.acquireAt(ctx, e.lane, path, r.Quiet > 0)
}

func (e *endpoint) acquireWith(ctx context.Context, t Ticket, path string, rate float64) (*lane, time.Duration, error) {
	l, since := e.lane, time.Now()
	if q, measured := ctx.Value(queueTimeKey{}).(*QueueTime); measured {
		q.start(since)
		defer q.stop()
		ctx = context.WithValue(ctx, queueTimeKey{}, nil) // keep the limiter from counting its wait a second time
	}
	err := t.Await(ctx, func(alone bool) (err error) {
		for rate > 0 && !e.pool.pacer.turn(ctx, e.paced, rate) { // workflows share this rate limit with plain steps, which use no Ticket
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
		}
		if alone {
			l = e.firstOfKey
		}
		l, _, err = e.pool.limiter.acquireAt(ctx, l, path, false)
		return err
	})
	return l, cmp.Or(time.Since(since), 1), err // FoundNoPlace requires a nonzero wait
}

// outcomeOf is like Result.outcome, except that a 429 that pauses one key does not lower the limit for other keys.
func (r *Request) outcomeOf(res *Result) outcome {
	if r.Ticket != nil && res.Status == http.StatusTooManyRequests && res.RetryAfter > 0 {
		return keyPaused
	}
	return res.outcome()
}
