package egress

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"
)

// Ticket is a permit for one request under a per-key limit. The implementation enforces the limit; the Client only calls Await.
type Ticket interface {
	// Await waits until the per-key limit, such as a limit per customer, admits the request. It returns ErrNoPlace if that would take long.
	// Once admitted, it calls acquire() to wait for the server's own limit, passing true if no other request with this key is in flight.
	Await(ctx context.Context, acquire func(alone bool) error) error
}

// slot is the capacity that a request holds while it is in flight.
type slot struct {
	lane    *lane
	pod     Replica // the pod reserved under a per-pod limit; nil once the request is sent to it
	waited  time.Duration
	outlier bool // see Replica.End
}

// release frees the concurrency slot of a request that began at the given time, and sets res.Busy and res.Waited.
func (e *endpoint) release(s *slot, began time.Time, o outcome, res *Result) {
	if s.pod != nil {
		s.pod.End(HealthUnknown)
	}
	e.list.leave()
	if s.outlier && (o == crowded || o == hungUp) {
		o = keyPaused // use an outcome that does not lower the shared limit, because only this pod is failing
	}
	res.Busy, res.Waited = e.pool.limiter.release(s.lane, began, o) || errors.Is(res.Err, ErrNoPod), s.waited
}

// acquire waits until r may be sent, and reserves a concurrency slot for it. Only a workflow's HTTP calls set path, the URL's path. Only
// event deliveries set rate, the target's rate limit.
func (e *endpoint) acquire(ctx context.Context, r *Request, w route, path string, rate float64) (slot, error) {
	// Skip the adaptive concurrency limit if something else protects the server. Our sidecar (r.Quiet > 0) reports overload itself. A
	// per-pod limit is enough too, unless the user has also set an overall limit.
	free := r.Quiet > 0 || w.limit > 0 && r.Target.MaxInFlight == 0
	if r.Ticket != nil {
		return e.acquireWith(ctx, r.Ticket, w, path, rate, free)
	}
	return e.enter(ctx, e.lane, w, path, free)
}

// enter waits until the server's concurrency limit admits a request. If each pod has its own limit, it also waits for a pod that is
// below it.
func (e *endpoint) enter(ctx context.Context, l *lane, w route, path string, free bool) (s slot, err error) {
	if s.lane, s.waited, err = e.pool.limiter.acquireAt(ctx, l, path, free); err != nil || w.limit == 0 && e.list == nil {
		return s, err
	}
	since := time.Now()
	if err = e.list.enter(ctx, int(e.pool.limiter.asked.Load())); err == nil && w.limit > 0 {
		if s.pod, err = w.await(ctx); err != nil {
			e.list.leave()
		}
	}
	if err != nil {
		e.pool.limiter.release(s.lane, since, unclear)
	}
	s.waited += cmp.Or(time.Since(since), 1)
	return s, err
}

func (e *endpoint) acquireWith(ctx context.Context, t Ticket, w route, path string, rate float64, free bool) (s slot, _ error) {
	l, since := e.lane, time.Now()
	if q, measured := ctx.Value(queueTimeKey{}).(*QueueTime); measured {
		q.start(since)
		defer q.stop()
		ctx = context.WithValue(ctx, queueTimeKey{}, nil) // hide q from the limiter, which would record the same wait again
	}
	err := t.Await(ctx, func(alone bool) (err error) {
		// The Ticket covers only the per-key limit. The target's overall rate limit applies too, so wait for that.
		for rate > 0 && !e.pool.pacer.turn(ctx, e.paced, rate) {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
		}
		if alone {
			l = e.firstOfKey
		}
		s, err = e.enter(ctx, l, w, path, free)
		return err
	})
	s.waited = cmp.Or(time.Since(since), 1) // report at least 1ns, because FoundNoPlace ignores a zero wait
	return s, err
}

// outcomeOf classifies res for the limiter. If r is under a per-key limit, a 429 with Retry-After pauses only that key, and does
// not lower the server's concurrency limit.
func (r *Request) outcomeOf(res *Result) outcome {
	if r.Ticket != nil && res.Status == http.StatusTooManyRequests && res.RetryAfter > 0 {
		return keyPaused
	}
	return res.outcome()
}
