package egress

import (
	"cmp"
	"context"
	"net/http"
	"time"
)

// Ticket is the right to make one request under a limit by key. The caller counts the requests; the Client only keeps to their times.
type Ticket interface {
	// Await waits for the request's turn and then calls place, which waits for a place at the server. alone: no other request of the key
	// is under way. ErrNoPlace says that the turn will not come soon.
	Await(ctx context.Context, place func(alone bool) error) error
}

// acquire waits until r may be sent, and returns the lane in which it has its place. path is a Call's, and rate a Target's.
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
		ctx = context.WithValue(ctx, queueTimeKey{}, nil) // the limiter must not measure its part again
	}
	err := t.Await(ctx, func(alone bool) (err error) {
		for rate > 0 && !e.pool.pacer.turn(ctx, e.paced, rate) { // a workflow shares this rate with steps, which have no tickets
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
	return l, cmp.Or(time.Since(since), 1), err // FoundNoPlace goes by the wait
}

// outcomeOf is Result.outcome, but a 429 that pauses one key takes no places from the others.
func (r *Request) outcomeOf(res *Result) outcome {
	if r.Ticket != nil && res.Status == http.StatusTooManyRequests && res.RetryAfter > 0 {
		return keyPaused
	}
	return res.outcome()
}
