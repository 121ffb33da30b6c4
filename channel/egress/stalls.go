package egress

import (
	"math"
	"time"
)

// Stall detection keeps one hanging URL path from using up a host's concurrency limit. A path is stalled if it keeps another path waiting,
// and has been silent for much longer than that path's response time. Other paths may then ignore the slots that the stalled path
// occupies. A small, overloaded server can look stalled too, so detection pauses after a refused or slow connect.
const (
	stallTick = 100 * time.Millisecond
	// A URL path counts as stalled after a silence of at least minStall. The exact timeout scales with the response time of the path that
	// it is holding up (see stallTimeout). Until that time is known, firstStall is the maximum.
	minStall   = 200 * time.Millisecond
	firstStall = time.Second
)

// free returns the number of free slots available to l.
func (g *limiter) free(l *lane) int {
	if l.stalled {
		return int(g.limit) - g.active
	}
	return min(int(g.limit)+g.stalled, g.maxActive) - g.active
}

// stallTimeout returns how long the URL path l waits behind unresponsive paths before it treats them as stalled.
func (g *limiter) stallTimeout(l *lane) time.Duration {
	switch {
	case l.took > 0:
		return 4 * l.took
	case l.failures > 0:
		return 4 * g.took
	}
	return min(4*g.took, firstStall)
}

// findStalls marks lanes (URL paths) as stalled if they have not answered for too long. It runs every stallTick while requests
// wait at a host with several paths. It measures silence in ticks, so that requests need not read the clock.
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
	stallTimeout := time.Duration(math.MaxInt64)
	for _, l := range g.waiting {
		if !l.stalled {
			stallTimeout = min(stallTimeout, max(minStall, g.stallTimeout(l)))
		}
	}
	for _, l := range g.busy {
		if !l.stalled && l.silent >= stallTimeout {
			l.stalled = true
			g.stalled += l.active
			g.endBeyond(l)
		}
		l.silent += stallTick
	}
	g.admitWaiting()
}

// moves clears l's stall state. It is called when l gets an answer or has nothing left in flight.
func (g *limiter) moves(l *lane) {
	if l.stalled {
		g.stalled -= l.active
	}
	l.stalled, l.silent = false, 0
}

// track updates the list of busy lanes and the count of stalled requests, after l's number of requests in flight has changed by n.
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
