package egress

import (
	"math"
	"time"
)

// Stall detection keeps one hanging URL path from using up a host's concurrency limit. Suppose that requests to /a occupy the slots while
// requests to /b wait. If /a stays silent for much longer than /b takes to respond, /a counts as stalled. Other paths may then treat its
// slots as free. A small, overloaded server can look stalled too, so detection pauses after a refused or slow connect.
const (
	stallTick = 100 * time.Millisecond
	// minStall is the shortest time without a response after which a URL path can count as hanging.
	minStall = 200 * time.Millisecond
	// firstStall caps that time if the queued requests are for a new path, so that we have no response time to compare with.
	firstStall = time.Second
)

// free returns how many concurrency slots are free for a URL path. Slots of hanging paths count as free, unless this path hangs too.
func (g *limiter) free(l *lane) int {
	if l.stalled {
		return int(g.limit) - g.active
	}
	return min(int(g.limit)+g.stalled, g.maxActive) - g.active
}

// stallTimeout is called for a URL path whose requests are queued, say /b. It returns how long the paths that occupy the slots may go
// without a response before they count as hanging. That is normally four times the response time of /b.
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

// moves marks a URL path as not hanging. It is called when the path gets a response, or has nothing left in flight.
func (g *limiter) moves(l *lane) {
	if l.stalled {
		g.stalled -= l.active
	}
	l.stalled, l.silent = false, 0
}

// track updates g.busy and g.stalled after a request to a URL path has started (n is 1) or ended (n is -1).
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

// firstMoving returns the waiting URL path that is next in line, skipping paths that hang. It returns nil if there is none.
func (g *limiter) firstMoving() (first *lane) {
	for i, l := range g.waiting {
		if !l.stalled && (first == nil || g.waiting.Less(i, first.index)) {
			first = l
		}
	}
	return first
}
