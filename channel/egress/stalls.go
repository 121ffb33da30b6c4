package egress

import (
	"math"
	"time"
)

// Stall detection keeps one hanging URL path (a lane) from using up a host's concurrency limit. When a lane waits for a slot, its
// usual response time is the yardstick: any lane that has been silent for much longer is stalled. Other lanes then stop counting
// the stalled lane's requests against the limit. The stalled lane itself still counts all requests.
//
// A small, overloaded server can be mistaken for a stalled one. Detection is therefore suspended for a while when the server
// refuses a connection or is slow to accept one.
const (
	stallTick = 100 * time.Millisecond
	// A lane must be silent for at least minStall to count as stalled. The required silence depends on the response time of the
	// lane that waits for a slot. While that time is unknown, firstStall is the upper limit.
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

// stallTimeout returns how long other lanes may go without an answer before l treats them as stalled.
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

// track updates g.busy and g.stalled after n was added to l.active.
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
