package egress

import (
	"container/heap"
	"container/list"
	"time"
)

// The URL paths of a host share one concurrency limit, and a hanging path must not starve the others. So a path may use at most three
// times as many slots as remain free. A freed slot goes to the waiting path that uses the fewest. If only one path is in use, it may take
// all slots.

// lane tracks the attempts to one URL path of a host and port. It is guarded by the limiter's mutex.
type lane struct {
	active  int
	waiting list.List // one chan struct{} per waiting attempt, closed when the attempt may begin
	index   int       // index in limiter.waiting
	served  uint64    // when this lane last got a slot, as a value of limiter.turns; breaks ties between lanes

	beyond   bool          // the lane's first attempt in flight was allowed to exceed the host's limit
	limit    float64       // this lane's own concurrency limit, or 0 for none
	lowered  time.Time     // when this lane's limit was last lowered
	failures uint8         // failures since the last answer
	heard    time.Time     // time of the last answer, or when attempts began to wait
	took     time.Duration // how long the last answer took
	usual    time.Duration // how long an answer takes when the server is not overloaded

	stalled bool          // the path's attempts seem to hang; see stalls.go
	silent  time.Duration // how long findStalls has seen no answer on this lane
	busyAt  int           // index in limiter.busy

	paths []*lane   // child lanes, each assigned to one URL path of Calls; least recently used first (paths.go)
	path  uint64    // in a child lane, the hash of its URL path
	lent  time.Time // in a child lane, when it was last chosen for a Call
}

const (
	// aloneAfter is how long a server must get requests for only one URL path before that path may take all of the server's slots.
	aloneAfter = 10 * time.Minute
	// ownFailures keeps one broken URL path from throttling a healthy server. After this many failures in a row, the path no longer lowers
	// the whole server's concurrency limit.
	ownFailures = 3
)

// begin tries to take a concurrency slot for a request to l's URL path. A few idle paths may each start one request beyond the server's
// limit. That limit is only an estimate, and hanging requests to other paths must not block them.
func (g *limiter) begin(l *lane) bool {
	switch free := g.free(l); {
	case l.full():
		return false
	case free > 0:
		if l.active >= 3*free && !g.alone(l) {
			return false
		}
	case l.active > 0 || g.active >= g.maxActive || g.beyond >= max(1, int(g.limit)/4):
		return false
	default:
		l.beyond = true
		g.beyond++
	}
	g.count(l, 1)
	return true
}

// end releases the slot of one attempt on l.
func (g *limiter) end(l *lane) {
	if g.count(l, -1); l.active == 0 {
		g.endBeyond(l)
	}
}

// endBeyond takes away this URL path's permission to exceed the server's concurrency limit. Only a few paths may have it at a time.
func (g *limiter) endBeyond(l *lane) {
	if l.beyond {
		l.beyond = false
		g.beyond--
	}
}

// count adds n to the number of attempts in flight on l.
func (g *limiter) count(l *lane, n int) {
	g.active += n
	l.active += n
	g.track(l, n)
	if l.waiting.Len() > 0 {
		heap.Fix(&g.waiting, l.index)
	}
}

// admitWaiting starts waiting attempts while slots are available. g.mu must be held.
func (g *limiter) admitWaiting() {
	for len(g.waiting) > 0 {
		l := g.waiting[0]
		began := g.begin(l)
		if !began && l.stalled {
			l = g.firstMoving()
			began = l != nil && g.begin(l)
		}
		if !began {
			return
		}
		g.turns++
		l.served = g.turns
		first := l.waiting.Front()
		g.leave(l, first)
		let, _ := first.Value.(chan struct{})
		close(let)
	}
}

// wait queues a request for a concurrency slot. The returned element holds a channel that is closed when the request may start.
func (g *limiter) wait(l *lane, now time.Time) *list.Element {
	at := l.waiting.PushBack(make(chan struct{}))
	if l.waiting.Len() == 1 {
		l.heard = now
		heap.Push(&g.waiting, l)
	}
	return at
}

// leave takes an attempt of l out of the queue.
func (g *limiter) leave(l *lane, at *list.Element) {
	if l.waiting.Remove(at); l.waiting.Len() == 0 {
		heap.Remove(&g.waiting, l.index)
	} else {
		heap.Fix(&g.waiting, l.index)
	}
}

// lowerFor reduces concurrency after a request to l's URL path fails. The server's other paths may be healthy, so it lowers this path's
// limit first. It lowers the whole server's limit only if the path is down to one request, or is the only one in use.
func (g *limiter) lowerFor(l *lane, began, now time.Time) {
	l.failures = min(l.failures+1, ownFailures+1)
	othersFail := g.failed != l
	g.failed = l
	switch {
	case g.alone(l):
		g.lower(began, now)
	case l.active > 1:
		if !began.Before(l.lowered) {
			l.lowered = now
			g.limitLane(l, max(1, afterRefusal*float64(l.active)))
		}
	case othersFail && (l.failures <= ownFailures || g.by == l):
		g.lower(began, now)
	}
}

// limitLane sets l's own concurrency limit; 0 removes it.
func (g *limiter) limitLane(l *lane, limit float64) {
	if l.limit = limit; limit >= float64(g.maxActive) {
		l.limit = 0
	}
	g.count(l, 0)
}

// full reports whether l is at its own limit.
func (l *lane) full() bool { return l.limit > 0 && l.active >= int(l.limit) }

// alone reports whether all recent attempts at the host went to l's path.
func (g *limiter) alone(l *lane) bool { return g.last == l && time.Since(g.mixed) > aloneAfter }

// answered records an answer, and reports whether it was as fast as usual.
func (l *lane) answered(now time.Time, took time.Duration) (quick bool) {
	quick = took < 2*l.usual || l.usual == 0
	if took < l.usual || l.usual == 0 {
		l.usual = took
	} else {
		l.usual += (took - l.usual) / 256 // drift upwards, as a step may become permanently slower
	}
	l.heard, l.took, l.failures = now, took, 0
	if l.limit > 0 && l.waiting.Len() > 0 {
		if quick && now.Sub(l.lowered) > slowGrowth {
			l.limit++
		} else {
			l.limit += 1 / l.limit
		}
	}
	return quick
}

// crowded reports whether the server is saturated for l: either attempts are waiting for a slot, or the last answer took more
// than twice as long as usual.
func (g *limiter) crowded(l *lane) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return l.waiting.Len() > 0 || l.took > 2*l.usual
}

// lanes is a heap that decides which waiting URL path gets the next free slot: the path with the fewest requests in flight. Paths at their
// own limit come last.
type lanes []*lane

func (s lanes) Len() int { return len(s) }

func (s lanes) Less(i, j int) bool {
	if a, b := s[i].full(), s[j].full(); a != b {
		return b
	}
	if s[i].active != s[j].active {
		return s[i].active < s[j].active
	}
	return s[i].served < s[j].served
}

func (s lanes) Swap(i, j int) {
	s[i], s[j] = s[j], s[i]
	s[i].index, s[j].index = i, j
}

// Push implements heap.Interface.
func (s *lanes) Push(x any) {
	l, _ := x.(*lane)
	l.index = len(*s)
	*s = append(*s, l)
}

// Pop implements heap.Interface.
func (s *lanes) Pop() any {
	last := len(*s) - 1
	l := (*s)[last]
	(*s)[last] = nil
	*s = (*s)[:last]
	return l
}
