package egress

import (
	"context"
	"hash/maphash"
	"slices"
	"time"
)

// Each URL path that a workflow task calls gets its own share (lane) of the server's concurrency limit, so that one path cannot block the
// others. A task with IDs in its URLs would get a new share for every call. So the lanes per task are capped, and further paths share one.
const (
	// movingPaths limits how many responsive URL paths of a task get their own lane. maxPaths is the limit including stalled paths.
	movingPaths = 8
	maxPaths    = 64
)

var pathSeed = maphash.MakeSeed()

// acquireAt is like acquire, but gives each URL path of a workflow's calls its own share (lane) of the concurrency limit. It returns the
// lane used. For an event, pass an empty path to use the given lane.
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

// lend picks the concurrency share (lane) for the URL path with this hash. The path gets its own if one is available, and shares l if not.
// The caller must hold limiter.mu.
func (l *lane) lend(path uint64) *lane {
	idle, moving := -1, 0
	for i, p := range l.paths {
		switch {
		case p.path == path:
			return l.useLent(i)
		case p.stalled:
		// Keep the lane of a busy or recently failed path. Reassigning it would forget that path's concurrency limit, and overload the
		// server again.
		case p.isBusy(), p.failures > 0 && time.Since(p.lent) < slowGrowth:
			moving++
		case idle < 0:
			idle = i
		}
	}
	switch {
	// If other paths are already sharing l, use it for this path too. A single lane learns the server's capacity best.
	case l.isBusy() && !l.stalled:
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
