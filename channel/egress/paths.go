package egress

import (
	"context"
	"hash/maphash"
	"slices"
	"time"
)

// A lane is a share of a server's concurrency limit. Among Calls with the same Call.Lane, each URL path in use gets its own lane,
// so that one path cannot block the others. The number of such lanes is capped, and further paths share one lane. Without the
// cap, a task with an ID in its URL would get a separate share of the server for each call.
const (
	// movingPaths is how many URL paths may have their own lane at a time, not counting stalled paths. maxPaths counts those too.
	movingPaths = 8
	maxPaths    = 64
)

var pathSeed = maphash.MakeSeed()

// acquireAt is like acquire, but first picks the lane (share of the concurrency limit) for a Call's URL path, and returns that lane.
// Events pass an empty path, and use the given lane.
func (g *limiter) acquireAt(ctx context.Context, shared *lane, path string, free bool) (l *lane, waited time.Duration, err error) {
	if path == "" {
		waited, err = g.acquire(ctx, shared, free)
		return shared, waited, err
	}
	hash := maphash.String(pathSeed, path)
	g.mu.Lock()
	l = shared.lend(hash)
	waited, err = g.enter(ctx, l, free)
	return l, waited, err
}

// lend returns a child lane of l for the URL path with this hash, or l itself if none is available. limiter.mu must be held.
func (l *lane) lend(path uint64) *lane {
	idle, moving := -1, 0
	for i, p := range l.paths {
		switch {
		case p.path == path:
			return l.useLent(i)
		case p.stalled:
		// Do not give this lane to another path if it is busy or failed recently. That would reset its limit, and overload the server
		// again.
		case p.isBusy(), p.failures > 0 && time.Since(p.lent) < slowGrowth:
			moving++
		case idle < 0:
			idle = i
		}
	}
	switch {
	case l.isBusy() && !l.stalled: // other paths already share l; join them, as one lane learns the server's capacity best
		return l
	case moving >= movingPaths, idle < 0 && len(l.paths) == maxPaths:
		return l
	case idle < 0, len(l.paths) < movingPaths:
		idle, l.paths = len(l.paths), append(l.paths, new(lane))
	}
	p := l.useLent(idle)
	p.path, p.limit, p.failures = path, 0, 0 // reset for the new path, but keep the latencies as a first estimate
	return p
}

func (l *lane) isBusy() bool { return l.active > 0 || l.waiting.Len() > 0 }

// useLent marks l.paths[i] as most recently used, and returns it.
func (l *lane) useLent(i int) *lane {
	p := l.paths[i]
	p.lent = time.Now()
	l.paths = append(slices.Delete(l.paths, i, i+1), p)
	return p
}
