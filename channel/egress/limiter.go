package egress

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// limiter is an adaptive limit on the attempts in flight to one host and port. It starts with a few slots, adds more while the
// server answers, and removes some when the server refuses. lane.go divides the slots among the host's URL paths. See
// docs/design/payloads-and-http.md for the rationale.
type limiter struct {
	asked     atomic.Int64 // copy of maxActive, readable without the lock
	pods      atomic.Int64 // the number of pods, which is a lower bound on the limit
	maxActive int          // upper bound on attempts in flight

	mu      sync.Mutex
	limit   float64   // current number of slots, from 1 to maxActive; grows in fractions
	active  int       // attempts in flight
	beyond  int       // number of URL paths that were allowed an attempt over the limit
	waiting lanes     // lanes with waiting attempts
	turns   uint64    // number of attempts admitted after waiting
	watched bool      // the timer that runs limiter.watch is pending
	last    *lane     // lane of the most recent attempt
	mixed   time.Time // when an attempt last went to a different URL path than the previous attempt

	answered time.Time     // time of the last answer
	by       *lane         // lane of the last answer
	failed   *lane         // lane of the last failure that may be specific to one path
	waitedAt time.Time     // when attempts began to wait
	took     time.Duration // how long the last answer took
	lowered  time.Time     // when the limit was last lowered
	used     time.Time     // when the last attempt ended

	// State for stall detection; see stalls.go.
	busy    []*lane   // lanes with attempts in flight
	stalled int       // attempts in flight to URL paths that seem to hang
	ticking bool      // a call to findStalls is scheduled
	overrun time.Time // when a connection was last refused or slow
}

// Parameters for adjusting the limit.
const (
	// firstLimit is the initial limit. It is just below the capacity of Python's http.server, which serves one connection and
	// queues six.
	firstLimit = 6
	// afterRefusal is the factor by which a refusal lowers the limit.
	afterRefusal = 0.7
	// slowGrowth is the period after a refusal during which the limit grows only slowly.
	slowGrowth = 10 * time.Second
	// slowDial is the connect time above which the server counts as overloaded. A slow connect suggests that the server dropped
	// the SYN, which is retransmitted after a second.
	slowDial = 500 * time.Millisecond
	// noAnswer is how long requests may queue without any response before the limit is raised anyway. A slow step may still be able to
	// handle many requests at once.
	noAnswer = 2 * time.Second
	// watchInterval is how often the limiter checks for a server that has stopped answering, while attempts wait for a slot.
	watchInterval = time.Second
	// busyNotGone tells a busy server from a dead one: a server that refuses a request is only busy if it has answered within
	// this time.
	busyNotGone = 5 * time.Second
)

func newLimiter(maxActive int) *limiter {
	g := &limiter{maxActive: maxActive, limit: min(firstLimit, float64(maxActive)), used: time.Now()}
	g.asked.Store(int64(maxActive))
	return g
}

// limitTo sets the maximum to which the adaptive limit may grow. It is called for each attempt, and is cheap if nothing changes.
func (g *limiter) limitTo(maxActive int) {
	if g.asked.Load() == int64(maxActive) {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.asked.Store(int64(maxActive))
	g.maxActive = maxActive
	g.raise(g.limit)
	g.admitWaiting()
}

// atLeast keeps the concurrency limit at or above the host's number of pods. It is called for each attempt, and rarely changes anything.
func (g *limiter) atLeast(pods int) {
	if g.pods.Load() == int64(pods) {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.pods.Store(int64(pods))
	g.raise(g.limit)
	g.admitWaiting()
}

// acquire waits until the concurrency limit admits a request to a URL path, or ctx ends. Call release when the request is over. If "free"
// is true, the request skips the adaptive limit, and only maxActive applies.
func (g *limiter) acquire(ctx context.Context, l *lane, free bool) (waited time.Duration, err error) {
	g.mu.Lock()
	return g.enter(ctx, l, free)
}

// enter implements acquire. It is called with g.mu held, and unlocks it.
func (g *limiter) enter(ctx context.Context, l *lane, free bool) (waited time.Duration, err error) {
	if g.last != l {
		if g.last != nil {
			g.mixed = time.Now()
		}
		g.last = l
	}
	l.resumed = l.resumed || l.active+l.waiting.Len() == 0
	switch {
	case free && g.active < g.maxActive:
		g.count(l, 1)
	case l.waiting.Len() > 0 || !g.begin(l):
		return g.queue(ctx, l)
	}
	g.mu.Unlock()
	return 0, nil
}

// queue waits in the URL path's queue until the request gets a concurrency slot. It is called with g.mu held, and unlocks it.
func (g *limiter) queue(ctx context.Context, l *lane) (waited time.Duration, err error) {
	since := time.Now()
	at := g.wait(l, since)
	let, _ := at.Value.(chan struct{})
	if !g.watched {
		g.watched, g.waitedAt = true, since
		time.AfterFunc(watchInterval, g.watch)
	}
	if !g.ticking && !g.mixed.IsZero() {
		g.ticking = true
		time.AfterFunc(stallTick, g.findStalls)
	}
	g.mu.Unlock()
	if q, measured := ctx.Value(queueTimeKey{}).(*QueueTime); measured {
		q.start(since)
		defer q.stop()
	}
	select {
	case <-let:
		return time.Since(since), nil
	case <-ctx.Done():
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	select {
	case <-let: // admitted just as ctx ended: pass the slot to the next waiter
		g.end(l)
		g.admitWaiting()
	default:
		g.leave(l, at)
	}
	return time.Since(since), context.Cause(ctx)
}

// release frees a finished request's concurrency slot, and adjusts the limit according to the outcome. It reports whether the server
// refused the request for lack of capacity.
func (g *limiter) release(l *lane, began time.Time, o outcome) (busy bool) {
	now := time.Now()
	took := now.Sub(began)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.used = now
	switch o {
	case answered:
		g.moves(l)
		g.raiseAfter(l, now, took)
	case refused:
		g.overrun = now
		g.lower(began, now)
		busy = g.answersOthers(now)
	case hungUp, crowded:
		g.lowerFor(l, began, now)
		// A server that hangs up on our only request is probably not overloaded. The event itself may be the cause.
		busy = g.answersOthers(now) && (o != hungUp || g.active > 1)
	case late:
		// The request timed out. If the previous response also took over a quarter of this time, the server is probably overloaded. If that
		// response was fast, this particular event is the likely cause, so keep the limit.
		if took < 4*g.took {
			g.lowerFor(l, began, now)
		}
	case keyPaused:
		busy = g.answersOthers(now)
	case unclear:
	}
	g.end(l)
	g.admitWaiting()
	return busy
}

// answersOthers reports whether the server has answered recently, which shows that it is busy rather than down.
func (g *limiter) answersOthers(now time.Time) bool {
	return now.Sub(g.answered) < max(busyNotGone, 2*g.took)
}

// raiseAfter raises the concurrency limit after a response. It does so quickly if the latency was normal. Higher latency suggests that
// requests are queueing at the server, and then the limit grows slowly.
func (g *limiter) raiseAfter(l *lane, now time.Time, took time.Duration) {
	quick := l.answered(now, took)
	g.answered, g.took, g.by = now, took, l
	if len(g.waiting) == 0 {
		return // nothing is waiting, so the limit is high enough
	}
	if quick && now.Sub(g.lowered) > slowGrowth {
		g.raise(g.limit + 1)
	} else {
		g.raise(g.limit + 1/g.limit)
	}
}

func (g *limiter) raise(limit float64) {
	g.limit = min(max(limit, float64(g.pods.Load())), float64(g.maxActive))
}

// lower reduces the limit. It ignores attempts that began before the last reduction, so a burst of failures counts once.
func (g *limiter) lower(began, now time.Time) {
	if began.Before(g.lowered) {
		return
	}
	g.lowered = now
	g.raise(max(1, afterRefusal*min(g.limit, float64(g.active))))
}

// watch raises the concurrency limit when requests queue up and no responses arrive. If the step is just slow, it may handle more at once.
// If it hangs, the queued events must still be sent, so that they can fail and reach the dead letter sink.
func (g *limiter) watch() {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.waiting) == 0 {
		g.watched = false
		return
	}
	last := g.answered
	if last.Before(g.waitedAt) {
		last = g.waitedAt
	}
	next := g.waiting[0]
	switch {
	case now.Sub(last) >= max(noAnswer, 2*g.took):
		g.raise(2 * g.limit)
		g.limitLane(next, 2*next.limit)
	case now.Sub(next.heard) >= max(noAnswer, 2*next.took) && now.Sub(g.lowered) > slowGrowth:
		g.raise(1.25 * g.limit) // only this URL path gets no answers; grow slowly, as the server may be busy with the others
		g.limitLane(next, 2*next.limit)
	}
	g.admitWaiting()
	time.AfterFunc(watchInterval, g.watch)
}

// dialing starts a timer that lowers the limit if connecting takes longer than slowDial. stop cancels the timer.
func (g *limiter) dialing() (stop func() bool) {
	began := time.Now()
	return time.AfterFunc(slowDial, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.overrun = time.Now()
		g.lower(began, g.overrun)
	}).Stop
}

// unusedSince reports whether no attempt has been in flight since t.
func (g *limiter) unusedSince(t time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.active == 0 && len(g.waiting) == 0 && g.used.Before(t)
}

// outcome classifies an attempt by how busy it shows the server to be.
type outcome uint8

const (
	unclear   outcome = iota // the failure is our own, or unrelated to load
	answered                 // the server has answered in time
	crowded                  // the server says that it is overloaded: 429 or 503
	refused                  // connecting failed
	hungUp                   // the connection was closed before an answer; the event may have arrived
	late                     // no answer in time
	keyPaused                // the server rate-limits only the events with this key; see Target.PerKey
)

func (r *Result) outcome() outcome {
	switch s := r.Status; {
	case s == http.StatusTooManyRequests || s == http.StatusServiceUnavailable:
		return crowded
	case s >= http.StatusInternalServerError:
		return unclear
	case s != 0:
		return answered
	case errors.Is(r.Err, ErrPayload):
		return unclear
	case errors.Is(r.Err, ErrDial):
		return refused
	case errors.Is(r.Err, ErrHungUp), errors.Is(r.Err, errStale):
		return hungUp
	case isTimeout(r.Err):
		return late
	}
	return unclear
}
