package egress

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// limiter limits how many attempts are under way to one host and port. It learns how many that
// server takes: it begins with a few, allows more while answers come, and fewer when the server
// refuses. lane.go divides these places among the paths there. docs/design/payloads-and-http.md gives the
// reasons.
type limiter struct {
	asked atomic.Int64 // the last value of most, readable without the lock
	most  int          // upper bound on attempts under way

	mu      sync.Mutex
	limit   float64   // from 1 to most; a fraction is a place that is being earned
	active  int       // attempts under way
	beyond  int       // lanes that went beyond the limit
	waiting lanes     // lanes with attempts that wait
	turns   uint64    // attempts that had to wait, and began
	watched bool      // watch will be called
	last    *lane     // lane of the attempt that came last
	mixed   time.Time // when last changed

	answered time.Time     // when an answer came last
	by       *lane         // lane of that answer
	failed   *lane         // lane of the last failure that may have been the path's
	waitedAt time.Time     // when attempts began to wait
	took     time.Duration // how long the last answer took
	eased    time.Time     // when the limit went down last
	used     time.Time     // when an attempt ended last

	// These are for stalls.go.
	busy    []*lane   // lanes with attempts under way
	stalled int       // attempts of stalled lanes
	ticking bool      // findStalls will be called
	overrun time.Time // when a connection was last refused or slow
}

// How the limit moves.
const (
	// firstLimit is the initial limit: one less than Python's http.server takes at a time. That
	// server serves one connection and queues six.
	firstLimit = 6
	// afterRefusal is the factor by which a refusal lowers the limit.
	afterRefusal = 0.7
	// slowGrowth is how long the limit goes up gently after a refusal.
	slowGrowth = 10 * time.Second
	// slowDial is how long a connection may take before the server counts as crowded: it had no
	// room for the first packet, which is sent again after a second.
	slowDial = 500 * time.Millisecond
	// noAnswer is how long the limiter waits without any answer before it allows more attempts: the
	// steps may be slow, and take many at once.
	noAnswer = 2 * time.Second
	// watchEvery is how often noAnswer is checked while attempts wait.
	watchEvery = time.Second
	// busyNotGone is how long after its last answer a server that refuses counts as busy, and not as
	// gone.
	busyNotGone = 5 * time.Second
)

func newLimiter(most int) *limiter {
	g := &limiter{most: most, limit: min(firstLimit, float64(most)), used: time.Now()}
	g.asked.Store(int64(most))
	return g
}

// limitTo changes how many attempts may be under way at most. It is called for each attempt, and
// nearly always changes nothing.
func (g *limiter) limitTo(most int) {
	if g.asked.Load() == int64(most) {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.asked.Store(int64(most))
	g.most = most
	g.raise(g.limit)
	g.admitWaiting()
}

// acquire waits for a place for an attempt of l, for as long as ctx allows; release gives it back. With
// free set, only most limits this attempt.
func (g *limiter) acquire(ctx context.Context, l *lane, free bool) (waited time.Duration, err error) {
	g.mu.Lock()
	return g.enter(ctx, l, free)
}

// enter is acquire with g.mu held, and unlocks it.
func (g *limiter) enter(ctx context.Context, l *lane, free bool) (waited time.Duration, err error) {
	if g.last != l {
		if g.last != nil {
			g.mixed = time.Now()
		}
		g.last = l
	}
	switch {
	case free && g.active < g.most:
		g.count(l, 1)
	case l.waiting.Len() > 0 || !g.begin(l):
		return g.queue(ctx, l)
	}
	g.mu.Unlock()
	return 0, nil
}

// queue has an attempt of l wait for its place. It is called with g.mu held, and unlocks it.
func (g *limiter) queue(ctx context.Context, l *lane) (waited time.Duration, err error) {
	since := time.Now()
	at := g.wait(l, since)
	let, _ := at.Value.(chan struct{})
	if !g.watched {
		g.watched, g.waitedAt = true, since
		time.AfterFunc(watchEvery, g.watch)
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
	case <-let: // let in just now: the place goes to the next one
		g.end(l)
		g.admitWaiting()
	default:
		g.leave(l, at)
	}
	return time.Since(since), context.Cause(ctx)
}

// release ends an attempt of l that began at the given time, and adjusts the limit to its outcome.
// busy reports whether the server refused it because it has no room.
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
		// The event itself may be the reason why there was no answer, unless others were under
		// way at the same time.
		busy = g.answersOthers(now) && (o != hungUp || g.active > 1)
	case late:
		// Where others are answered much sooner, it is this event that takes long.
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

// answersOthers reports whether the server is busy, and not gone.
func (g *limiter) answersOthers(now time.Time) bool {
	return now.Sub(g.answered) < max(busyNotGone, 2*g.took)
}

// raiseAfter raises the limit after an answer: quickly if the answer was as fast as usual, and slowly
// if attempts seem to wait for each other at the server.
func (g *limiter) raiseAfter(l *lane, now time.Time, took time.Duration) {
	quick := l.answered(now, took)
	g.answered, g.took, g.by = now, took, l
	if len(g.waiting) == 0 {
		return // there are places enough
	}
	if quick && now.Sub(g.eased) > slowGrowth {
		g.raise(g.limit + 1)
	} else {
		g.raise(g.limit + 1/g.limit)
	}
}

func (g *limiter) raise(limit float64) { g.limit = min(limit, float64(g.most)) }

// lower lowers the limit, once for all attempts that began before it was last lowered.
func (g *limiter) lower(began, now time.Time) {
	if began.Before(g.eased) {
		return
	}
	g.eased = now
	g.limit = max(1, afterRefusal*min(g.limit, float64(g.active)))
}

// watch raises the limit while no answers come: some steps take long, and the events of steps
// that never answer must get on to their dead letter sink.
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
	case now.Sub(next.heard) >= max(noAnswer, 2*next.took) && now.Sub(g.eased) > slowGrowth:
		g.raise(1.25 * g.limit) // others are answered: the server may be small, and busy with them
		g.limitLane(next, 2*next.limit)
	}
	g.admitWaiting()
	time.AfterFunc(watchEvery, g.watch)
}

// dialing lowers the limit if a connection takes longer than slowDial. stop ends the watch.
func (g *limiter) dialing() (stop func() bool) {
	began := time.Now()
	return time.AfterFunc(slowDial, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.overrun = time.Now()
		g.lower(began, g.overrun)
	}).Stop
}

// unusedSince reports whether no attempt was under way since t.
func (g *limiter) unusedSince(t time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.active == 0 && len(g.waiting) == 0 && g.used.Before(t)
}

// outcome classifies an attempt by how busy it shows the server to be.
type outcome uint8

const (
	unclear   outcome = iota // nothing: the fault is ours, or has nothing to do with load
	answered                 // the server has answered in time
	crowded                  // the server says that it is overloaded: 429 or 503
	refused                  // there was no connection
	hungUp                   // the connection was closed before an answer; the event may have arrived
	late                     // no answer in time
	keyPaused                // the server asks for a pause of one key: see Ticket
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
