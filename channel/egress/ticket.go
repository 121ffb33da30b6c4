package egress

import (
	"cmp"
	"context"
	"net/http"
	"time"
)

// Ticket is a permit for one request under a per-key limit. The implementation enforces the limit; the Client only calls Await.
type Ticket interface {
	// Await waits for the request's turn and then calls acquire, which waits for a slot at the server. It passes alone=true if no
	// other request with this key is in flight. Await returns ErrNoPlace if the turn will not come soon.
	Await(ctx context.Context, acquire func(alone bool) error) error
}

// acquire waits for a concurrency slot for r, and returns the slot's lane and the time waited. Only a workflow's HTTP calls pass
// a path, and only events pass a rate (Target.Rate).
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
		ctx = context.WithValue(ctx, queueTimeKey{}, nil) // hide q from the limiter, which would record the same wait again
	}
	err := t.Await(ctx, func(alone bool) (err error) {
		// Also wait for the target's rate limit, which is shared with requests that have no Ticket.
		for rate > 0 && !e.pool.pacer.turn(ctx, e.paced, rate) {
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
	return l, cmp.Or(time.Since(since), 1), err // report at least 1ns, because FoundNoPlace ignores a zero wait
}

// outcomeOf classifies res for the limiter. If r is under a per-key limit, a 429 with Retry-After pauses only that key, and does
// not lower the server's concurrency limit.
func (r *Request) outcomeOf(res *Result) outcome {
	if r.Ticket != nil && res.Status == http.StatusTooManyRequests && res.RetryAfter > 0 {
		return keyPaused
	}
	return res.outcome()
}
