package egress

import (
	"context"
	"hash/maphash"
	"slices"
	"time"
)

// The Calls of one Lane may have any number of paths. Each path borrows a lane for as long as it has attempts, so that it holds up no
// other path. There are only a few such lanes, and further paths share one: else a task with an id in its URL would get a share of the
// server for each call.
const (
	// movingPaths is how many paths may borrow a lane at a time. Stalled paths only count for mostPaths.
	movingPaths = 8
	mostPaths   = 64
)

var pathSeed = maphash.MakeSeed()

// acquireAt is acquire for an attempt at one of the paths of shared, and returns the lane that it has got. An event has no path.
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
		case p.isBusy(), p.failures > 0 && time.Since(p.lent) < slowGrowth: // else each new path would try a full server again
			moving++
		case idle < 0:
			idle = i
		}
	}
	switch {
	case l.isBusy() && !l.stalled: // there are many paths, and one lane learns best how many of them the server takes
		return l
	case moving >= movingPaths, idle < 0 && len(l.paths) == mostPaths:
		return l
	case idle < 0, len(l.paths) < movingPaths:
		idle, l.paths = len(l.paths), append(l.paths, new(lane))
	}
	p := l.useLent(idle)
	p.path, p.limit, p.failures = path, 0, 0 // the times of the former path stay, as the best guess
	return p
}

func (l *lane) isBusy() bool { return l.active > 0 || l.waiting.Len() > 0 }

// useLent makes a lane the last of paths, and returns it.
func (l *lane) useLent(i int) *lane {
	p := l.paths[i]
	p.lent = time.Now()
	l.paths = append(slices.Delete(l.paths, i, i+1), p)
	return p
}
