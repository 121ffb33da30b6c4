package egress

import (
	"container/heap"
	"container/list"
	"time"
)

// The URL paths of a host share one concurrency limit, and each request in flight takes one slot of it. A hanging path must not starve the
// others, so a path may take at most three quarters of the slots that the other paths leave. A freed slot goes to the waiting path with the
// fewest requests in flight. If only one path is in use, it may take all slots.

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
	resumed  bool          // the path was idle, and has not answered since
	unqueued time.Time     // when the last quickly answered attempt began

	stalled bool          // the path's attempts seem to hang; see stalls.go
	silent  time.Duration // how long findStalls has seen no answer on this lane
	busyAt  int           // index in limiter.busy

	paths []*lane   // child lanes, each assigned to one URL path of Calls; least recently used first (paths.go)
	path  uint64    // in a child lane, the hash of its URL path
	lent  time.Time // in a child lane, when it was last chosen for a Call
}

const (
	// aloneAfter is how long a server's other URL paths must be unused before one path may use the whole concurrency limit.
	aloneAfter = 10 * time.Minute
	// ownFailures keeps one broken URL path from throttling a healthy server. After this many failures in a row, the path no longer lowers
	// the whole server's concurrency limit.
	ownFailures = 3
)

// begin tries to take a concurrency slot for a request to a URL path.
//
// Hanging requests to other paths must not lock this path out. So if it has nothing in flight, it may send one request even when all slots
// are taken. Only a few paths may do that at once. The excess is tolerable, because the limit only estimates the server's capacity.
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

// end frees the concurrency slot of one request to a URL path.
func (g *limiter) end(l *lane) {
	if g.count(l, -1); l.active == 0 {
		g.endBeyond(l)
	}
}

// endBeyond takes back a URL path's permission to exceed the server's concurrency limit. Only a few paths may have it at a time.
func (g *limiter) endBeyond(l *lane) {
	if l.beyond {
		l.beyond = false
		g.beyond--
	}
}

// count adds n to the requests in flight, both for the URL path and for the whole server.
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

// leave removes a request from its URL path's queue.
func (g *limiter) leave(l *lane, at *list.Element) {
	if l.waiting.Remove(at); l.waiting.Len() == 0 {
		heap.Remove(&g.waiting, l.index)
	} else {
		heap.Fix(&g.waiting, l.index)
	}
}

// lowerFor reduces concurrency after a request to a URL path has failed. Normally it lowers only that path's limit, because the server's
// other paths may be healthy.
//
// If no other path is in use, it lowers the whole server's limit. It may also do so if other paths fail too, and this path cannot go any
// lower because it is down to one request.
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

// limitLane sets the concurrency limit of one URL path, which applies in addition to the server's. 0 removes it.
func (g *limiter) limitLane(l *lane, limit float64) {
	if l.limit = limit; limit >= float64(g.maxActive) {
		l.limit = 0
	}
	g.count(l, 0)
}

// full reports whether the URL path has a concurrency limit of its own, and has reached it.
func (l *lane) full() bool { return l.limit > 0 && l.active >= int(l.limit) }

// alone reports whether this URL path is the only one on the host that has had requests recently.
func (g *limiter) alone(l *lane) bool { return g.last == l && time.Since(g.mixed) > aloneAfter }

// answered updates a URL path's latency and concurrency limit after a response. It reports whether the latency was normal.
func (l *lane) answered(now time.Time, took time.Duration) (quick bool) {
	// The first answer of a burst has queued behind no other. If it is slow, the events have become longer, and the server is not full.
	if l.resumed && l.waiting.Len() > 0 {
		l.usual = took
	}
	l.resumed = false
	quick = took < 2*l.usual || l.usual == 0
	if began := now.Add(-took); quick {
		l.unqueued = began
	} else {
		quick = began.Before(l.unqueued) // a later attempt met no queue, so this event was only long
	}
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

// crowded reports whether a URL path seems saturated: its requests are queueing, or its last response took over twice the usual time.
func (g *limiter) crowded(l *lane) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return l.waiting.Len() > 0 || l.took > 2*l.usual
}

// lanes is a heap of the URL paths that have queued requests. The path with the fewest requests in flight is served first. Paths that have
// reached their own concurrency limit come last.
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
