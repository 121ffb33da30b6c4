// Package turns decides which of the runs that want to compute does so next.
//
//	namespace a --+-- workflow 1: w1 w2 w3    The next turn goes to the namespace that has had the least time, there to the
//	              '-- workflow 2: w4          workflow that has had the least, and there to the run that came first.
//	namespace b ----- workflow 3: w5
//
// That is start-time fair queueing (Goyal, Vin and Cheng, 1996): nobody saves up time by being idle. Long work
// leaves its turn now and then, but some of it cannot. So there are two places beyond the usual ones: one for a workflow that
// has no turn, and one for a namespace that has none. A small workflow does not wait for the end of a busy one's turn.
//
// There are no goroutines: the end of a turn begins the next ones.
package turns

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// Owner is whose time a turn takes.
type Owner struct{ Namespace, Workflow string }

// Queue hands out turns. Make it with New. Its methods may be called from any goroutine.
type Queue struct {
	usual int
	made  time.Time // times are kept as durations since then, which reads one clock instead of two

	mu      sync.Mutex
	places  []place
	all     account
	arrived uint64
}

// place has a turn, unless workflow is nil.
type place struct {
	workflow *account
	began    time.Duration
	alone    bool
}

// account is the time of a workflow, of a namespace, or of all.
type account struct {
	name     string
	parent   *account
	used     time.Duration
	turns    int       // just now
	waiters  []*waiter // of a workflow, the first first
	children map[string]*account
	waiting  []*account    // the children with waiters
	floor    time.Duration // what the child had used that got the last turn
	crowd    int           // idle children are forgotten when there are so many
}

type waiter struct {
	since   time.Duration
	number  uint64
	alone   bool
	granted chan int // the place
}

const (
	sparePlaces = 2
	leastCrowd  = 64
)

// New makes a Queue in which one workflow has so many turns at once, at most.
func New(places int) *Queue {
	return &Queue{usual: places, made: time.Now(), places: make([]place, places+sparePlaces)}
}

// Do waits for a turn, and runs f in it. f must not wait for another turn.
func (q *Queue) Do(o Owner, f func()) {
	defer q.end(q.begin(o, false))
	f()
}

// Leave ends a turn, calls meanwhile, which may wait for anything, and waits for another turn.
type Leave func(meanwhile func())

// Long is Do for work that leaves its turn now and then.
func (q *Queue) Long(o Owner, f func(Leave)) { q.long(o, false, f) }

// Alone is Long, and there is no other turn while f has one.
func (q *Queue) Alone(o Owner, f func(Leave)) { q.long(o, true, f) }

func (q *Queue) long(o Owner, alone bool, f func(Leave)) {
	place := q.begin(o, alone)
	defer func() { q.end(place) }()
	f(func(meanwhile func()) {
		q.end(place)
		defer func() { place = q.begin(o, alone) }()
		meanwhile()
	})
}

func (q *Queue) begin(o Owner, alone bool) (place int) {
	now := time.Since(q.made)
	q.mu.Lock()
	workflow := q.all.child(o.Namespace).child(o.Workflow)
	if !alone && len(q.all.waiting) == 0 && q.hasPlace(workflow) {
		defer q.mu.Unlock()
		return q.seat(workflow, now, false)
	}
	q.arrived++
	w := &waiter{since: now, number: q.arrived, alone: alone, granted: make(chan int, 1)}
	workflow.enqueue(w)
	q.grant(now)
	q.mu.Unlock()
	return <-w.granted
}

func (q *Queue) end(at int) {
	now := time.Since(q.made)
	q.mu.Lock()
	defer q.mu.Unlock()
	p := q.places[at]
	q.places[at] = place{}
	took := now - p.began
	if p.alone {
		took *= time.Duration(q.usual)
	}
	for a := p.workflow; a != nil; a = a.parent {
		a.used, a.turns = a.used+took, a.turns-1
	}
	q.grant(now)
}

func (q *Queue) hasPlace(workflow *account) bool {
	switch taken := q.all.turns; {
	case q.places[0].alone:
		return false
	case taken == q.usual:
		return workflow.turns == 0
	case taken == q.usual+1:
		return workflow.parent.turns == 0
	default:
		return taken < q.usual
	}
}

func (q *Queue) seat(workflow *account, now time.Duration, alone bool) int {
	for a := workflow; a.parent != nil; a = a.parent {
		a.turns++
		a.parent.floor = max(a.parent.floor, a.used)
	}
	q.all.turns++
	at := slices.IndexFunc(q.places, func(p place) bool { return p.workflow == nil })
	q.places[at] = place{workflow, now, alone}
	return at
}

// grant begins turns for as long as there are places. Nobody overtakes a waiter that is next and has to be alone.
func (q *Queue) grant(now time.Duration) {
	for {
		var next *account
		for _, namespace := range q.all.waiting {
			for _, workflow := range namespace.waiting {
				if q.hasPlace(workflow) && (next == nil || workflow.comesBefore(next)) {
					next = workflow
				}
			}
		}
		if next == nil || next.waiters[0].alone && q.all.turns > 0 {
			return
		}
		w := next.dequeue()
		w.granted <- q.seat(next, now, w.alone)
	}
}

// comesBefore compares two workflows that have waiters.
func (a *account) comesBefore(b *account) bool {
	return cmp.Or(
		cmp.Compare(a.parent.used, b.parent.used), cmp.Compare(a.parent.turns, b.parent.turns),
		cmp.Compare(a.used, b.used), cmp.Compare(a.turns, b.turns),
		cmp.Compare(a.waiters[0].number, b.waiters[0].number),
	) < 0
}

func (a *account) isIdle() bool { return a.turns == 0 && len(a.waiters) == 0 && len(a.waiting) == 0 }

// child returns the account of somebody who asks for a turn.
func (a *account) child(name string) *account {
	c := a.children[name]
	if c == nil {
		if a.children == nil {
			a.children = make(map[string]*account)
		}
		if len(a.children) >= a.crowd {
			maps.DeleteFunc(a.children, func(_ string, c *account) bool { return c.isIdle() })
			a.crowd = max(leastCrowd, 2*len(a.children))
		}
		c = &account{name: name, parent: a}
		a.children[name] = c
	}
	if c.isIdle() {
		c.used = max(c.used, a.floor)
	}
	return c
}

func (a *account) enqueue(w *waiter) {
	if a.waiters = append(a.waiters, w); len(a.waiters) > 1 {
		return
	}
	namespace := a.parent
	if namespace.waiting = append(namespace.waiting, a); len(namespace.waiting) == 1 {
		namespace.parent.waiting = append(namespace.parent.waiting, namespace)
	}
}

func (a *account) dequeue() *waiter {
	w := a.waiters[0]
	a.waiters = a.waiters[1:]
	for ; a.parent != nil && len(a.waiters) == 0 && len(a.waiting) == 0; a = a.parent {
		a.parent.waiting = slices.DeleteFunc(a.parent.waiting, func(other *account) bool { return other == a })
	}
	return w
}

// Waiting returns how many wait for a turn, and for how long the first of them has.
func (q *Queue) Waiting() (n int, longest time.Duration) {
	now := time.Since(q.made)
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, namespace := range q.all.waiting {
		for _, workflow := range namespace.waiting {
			n, longest = n+len(workflow.waiters), max(longest, now-workflow.waiters[0].since)
		}
	}
	return n, longest
}

// Stalled returns an error if one turn has lasted for the limit, and somebody has waited as long. Either alone is no
// reason: a long queue still advances, and a turn that holds up nobody does less harm than a restart.
func (q *Queue) Stalled(limit time.Duration) error {
	n, longest := q.Waiting()
	now := time.Since(q.made)
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, p := range q.places {
		if p.workflow != nil && min(now-p.began, longest) >= limit {
			return fmt.Errorf("a run of the workflow %s/%s has been computing for %v; runs that wait for their turn: %d",
				p.workflow.parent.name, p.workflow.name, (now - p.began).Round(time.Second), n)
		}
	}
	return nil
}
