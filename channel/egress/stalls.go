package egress

import (
	"math"
	"time"
)

// A lane has stalled if it gets no answer for much longer than a waiting lane needs for one. Its attempts give no places back, so
// the other lanes share the limit as if they were not there. For the stalled lane all attempts still count.
//
// A small server that is merely full looks the same, until it refuses a connection or is slow to take one. Then no lane is taken for
// stalled for a while.
const (
	stallTick = 100 * time.Millisecond
	// leastStall is the least patience of a lane, and firstStall the most before its first attempt.
	leastStall = 200 * time.Millisecond
	firstStall = time.Second
)

// free returns how many places are free in the eyes of l.
func (g *limiter) free(l *lane) int {
	if l.stalled {
		return int(g.limit) - g.active
	}
	return min(int(g.limit)+g.stalled, g.most) - g.active
}

// patience returns how long l waits for the answers of other lanes.
func (g *limiter) patience(l *lane) time.Duration {
	switch {
	case l.took > 0:
		return 4 * l.took
	case l.failures > 0:
		return 4 * g.took
	}
	return min(4*g.took, firstStall)
}

// findStalls runs while attempts wait at a host with several paths. It counts ticks, which spares each attempt a look at the clock.
func (g *limiter) findStalls() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ticking = len(g.waiting) > 0; !g.ticking {
		return
	}
	time.AfterFunc(stallTick, g.findStalls)
	if time.Since(g.overrun) < slowGrowth {
		return
	}
	patience := time.Duration(math.MaxInt64)
	for _, l := range g.waiting {
		if !l.stalled {
			patience = min(patience, max(leastStall, g.patience(l)))
		}
	}
	for _, l := range g.busy {
		if !l.stalled && l.silent >= patience {
			l.stalled = true
			g.stalled += l.active
			g.endBeyond(l)
		}
		l.silent += stallTick
	}
	g.admitWaiting()
}

// moves notes that l has got an answer, or waits for none.
func (g *limiter) moves(l *lane) {
	if l.stalled {
		g.stalled -= l.active
	}
	l.stalled, l.silent = false, 0
}

// track keeps busy and stalled up to date, after n was added to l.active.
func (g *limiter) track(l *lane, n int) {
	if l.stalled {
		g.stalled += n
	}
	switch {
	case n > 0 && l.active == n:
		l.busyAt, g.busy = len(g.busy), append(g.busy, l)
	case n < 0 && l.active == 0:
		last := g.busy[len(g.busy)-1]
		g.busy[l.busyAt], last.busyAt = last, l.busyAt
		g.busy = g.busy[:len(g.busy)-1]
		g.moves(l)
	}
}

// firstMoving returns the first waiting lane that has not stalled, or nil.
func (g *limiter) firstMoving() (first *lane) {
	for i, l := range g.waiting {
		if !l.stalled && (first == nil || g.waiting.Less(i, first.index)) {
			first = l
		}
	}
	return first
}
