package egress

import (
	"context"
	"hash/maphash"
	"slices"
	"time"
)

// A server's concurrency limit is divided among lanes, normally one per URL path, so that one path cannot block the others. But a workflow
// task that calls /orders/1, /orders/2 and so on would get a new lane for every call. So each task gets a limited number of lanes. Its
// remaining paths all use one shared lane.
const (
	// These limit how many URL paths of one workflow task are tracked separately. movingPaths does not count paths that hang; maxPaths
	// does.
	movingPaths = 8
	maxPaths    = 64
)

var pathSeed = maphash.MakeSeed()

// acquireAt waits for a concurrency slot, and returns the lane (the per-path request counter) that the slot is charged to. A workflow task
// may call many URL paths, so it passes the path and gets a lane for it. Event deliveries pass "", and use the lane that they supply.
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

// lend returns the lane that counts a workflow task's requests to one URL path, given the path's hash. A task has a limited number of
// lanes, so lend may reassign an idle one. If none is available, it returns l, which all of the task's remaining paths share. The caller
// must hold limiter.mu.
func (l *lane) lend(path uint64) *lane {
	idle, moving := -1, 0
	for i, p := range l.paths {
		switch {
		case p.path == path:
			return l.useLent(i)
		case p.stalled:
		// This entry's path is busy or has failed recently, so do not reuse the entry for the new path. That would erase the concurrency
		// limit that we have learned, and we would overload the server again.
		case p.isBusy(), p.failures > 0 && time.Since(p.lent) < slowGrowth:
			moving++
		case idle < 0:
			idle = i
		}
	}
	switch {
	// The task calls too many paths to track separately, and the excess is already being counted together in l. Count this path there too,
	// because one common limit adapts best to the server's capacity.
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

// useLent returns l.paths[i], and moves it to the end of that list, so that it is the last to be reassigned to another URL path.
func (l *lane) useLent(i int) *lane {
	p := l.paths[i]
	p.lent = time.Now()
	l.paths = append(slices.Delete(l.paths, i, i+1), p)
	return p
}
