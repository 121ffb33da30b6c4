package egress

import (
	"context"
	"hash/maphash"
	"slices"
	"time"
)

// Calls with the same Call.Lane may use any number of URL paths. Each path borrows its own lane while it has attempts, so that it
// cannot block other paths. Only a few lanes are lent, and further paths share one. Otherwise a task with an ID in its URL would
// get a separate share of the server for each call.
const (
	// movingPaths is how many paths may borrow a lane at a time. Stalled paths count only towards maxPaths.
	movingPaths = 8
	maxPaths    = 64
)

var pathSeed = maphash.MakeSeed()

// acquireAt is like acquire, but first borrows a lane for path from shared, and returns that lane. path is "" for events.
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

// lend returns the lane for the hash of a path. The limiter's mutex is held.
func (l *lane) lend(path uint64) *lane {
	idle, moving := -1, 0
	for i, p := range l.paths {
		switch {
		case p.path == path:
			return l.useLent(i)
		case p.stalled:
		case p.isBusy(), p.failures > 0 && time.Since(p.lent) < slowGrowth: // keep the lowered limit, or each new path would overload the server again
			moving++
		case idle < 0:
			idle = i
		}
	}
	switch {
	case l.isBusy() && !l.stalled: // with many paths, a single shared lane learns the server's capacity best
		return l
	case moving >= movingPaths, idle < 0 && len(l.paths) == maxPaths:
		return l
	case idle < 0, len(l.paths) < movingPaths:
		idle, l.paths = len(l.paths), append(l.paths, new(lane))
	}
	p := l.useLent(idle)
	p.path, p.limit, p.failures = path, 0, 0 // keep the previous path's latencies as the best estimate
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
