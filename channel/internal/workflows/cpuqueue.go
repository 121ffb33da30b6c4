package workflows

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// This file decides which of the runs that want to compute does so next.
//
//	namespace a --+-- workflow 1: w1 w2 w3    The next turn goes to the namespace that has had the least time, there to the
//	              '-- workflow 2: w4          workflow that has had the least, and there to the run that came first.
//	namespace b ----- workflow 3: w5
//
// That is start-time fair queueing (Goyal, Vin and Cheng, 1996): nobody saves up time by being idle. Long work
// leaves its turn now and then, but some of it cannot. So there are two slots beyond the usual ones: one for a workflow that
// has no turn, and one for a namespace that has none. A small workflow does not wait for the end of a busy one's turn.
//
// There are no goroutines: the end of a turn begins the next ones.

// cpuOwner is whose time a turn takes.
type cpuOwner struct{ Namespace, Workflow string }

// cpuQueue hands out turns. Its methods may be called from any goroutine.
type cpuQueue struct {
	usual int
	made  time.Time // times are kept as durations since then, which reads one clock instead of two

	mu      sync.Mutex
	slots   []cpuSlot
	all     cpuAccount
	arrived uint64
}

// cpuSlot has a turn, unless workflow is nil.
type cpuSlot struct {
	workflow *cpuAccount
	began    time.Duration
	alone    bool
}

// cpuAccount is the time of a workflow, of a namespace, or of all.
type cpuAccount struct {
	name     string
	parent   *cpuAccount
	used     time.Duration
	turns    int          // just now
	waiters  []*cpuWaiter // of a workflow, the first first
	children map[string]*cpuAccount
	waiting  []*cpuAccount // the children with waiters
	floor    time.Duration // what the child had used that got the last turn
	crowd    int           // idle children are forgotten when there are so many
}

type cpuWaiter struct {
	since   time.Duration
	number  uint64
	alone   bool
	granted chan int // the slot
}

const (
	spareSlots = 2
	minCrowd   = 64
)

// newCPUQueue makes a cpuQueue in which one workflow has so many turns at once, at most.
func newCPUQueue(slots int) *cpuQueue {
	return &cpuQueue{usual: slots, made: time.Now(), slots: make([]cpuSlot, slots+spareSlots)}
}

// do waits for a turn, and runs f in it. f must not wait for another turn.
func (q *cpuQueue) do(o cpuOwner, f func()) {
	defer q.end(q.begin(o, false))
	f()
}

// leaveCPU ends a turn, calls meanwhile, which may wait for anything, and waits for another turn.
type leaveCPU func(meanwhile func())

// doLong is do for work that leaves its turn now and then.
func (q *cpuQueue) doLong(o cpuOwner, f func(leaveCPU)) { q.run(o, false, f) }

// doAlone is doLong, and there is no other turn while f has one.
func (q *cpuQueue) doAlone(o cpuOwner, f func(leaveCPU)) { q.run(o, true, f) }

func (q *cpuQueue) run(o cpuOwner, alone bool, f func(leaveCPU)) {
	slot := q.begin(o, alone)
	defer func() { q.end(slot) }()
	f(func(meanwhile func()) {
		q.end(slot)
		defer func() { slot = q.begin(o, alone) }()
		meanwhile()
	})
}

func (q *cpuQueue) begin(o cpuOwner, alone bool) (slot int) {
	now := time.Since(q.made)
	q.mu.Lock()
	workflow := q.all.child(o.Namespace).child(o.Workflow)
	if !alone && len(q.all.waiting) == 0 && q.hasSlot(workflow) {
		defer q.mu.Unlock()
		return q.seat(workflow, now, false)
	}
	q.arrived++
	w := &cpuWaiter{since: now, number: q.arrived, alone: alone, granted: make(chan int, 1)}
	workflow.enqueue(w)
	q.grant(now)
	q.mu.Unlock()
	return <-w.granted
}

func (q *cpuQueue) end(at int) {
	now := time.Since(q.made)
	q.mu.Lock()
	defer q.mu.Unlock()
	p := q.slots[at]
	q.slots[at] = cpuSlot{}
	took := now - p.began
	if p.alone {
		took *= time.Duration(q.usual)
	}
	for a := p.workflow; a != nil; a = a.parent {
		a.used, a.turns = a.used+took, a.turns-1
	}
	q.grant(now)
}

func (q *cpuQueue) hasSlot(workflow *cpuAccount) bool {
	switch taken := q.all.turns; {
	case q.slots[0].alone:
		return false
	case taken == q.usual:
		return workflow.turns == 0
	case taken == q.usual+1:
		return workflow.parent.turns == 0
	default:
		return taken < q.usual
	}
}

func (q *cpuQueue) seat(workflow *cpuAccount, now time.Duration, alone bool) int {
	for a := workflow; a.parent != nil; a = a.parent {
		a.turns++
		a.parent.floor = max(a.parent.floor, a.used)
	}
	q.all.turns++
	at := slices.IndexFunc(q.slots, func(p cpuSlot) bool { return p.workflow == nil })
	q.slots[at] = cpuSlot{workflow, now, alone}
	return at
}

// grant begins turns for as long as there are slots. Nobody overtakes a waiter that is next and has to be alone.
func (q *cpuQueue) grant(now time.Duration) {
	for {
		var next *cpuAccount
		for _, namespace := range q.all.waiting {
			for _, workflow := range namespace.waiting {
				if q.hasSlot(workflow) && (next == nil || workflow.comesBefore(next)) {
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
func (a *cpuAccount) comesBefore(b *cpuAccount) bool {
	return cmp.Or(
		cmp.Compare(a.parent.used, b.parent.used), cmp.Compare(a.parent.turns, b.parent.turns),
		cmp.Compare(a.used, b.used), cmp.Compare(a.turns, b.turns),
		cmp.Compare(a.waiters[0].number, b.waiters[0].number),
	) < 0
}

func (a *cpuAccount) isIdle() bool { return a.turns == 0 && len(a.waiters) == 0 && len(a.waiting) == 0 }

// child returns the account of somebody who asks for a turn.
func (a *cpuAccount) child(name string) *cpuAccount {
	c := a.children[name]
	if c == nil {
		if a.children == nil {
			a.children = make(map[string]*cpuAccount)
		}
		if len(a.children) >= a.crowd {
			maps.DeleteFunc(a.children, func(_ string, c *cpuAccount) bool { return c.isIdle() })
			a.crowd = max(minCrowd, 2*len(a.children))
		}
		c = &cpuAccount{name: name, parent: a}
		a.children[name] = c
	}
	if c.isIdle() {
		c.used = max(c.used, a.floor)
	}
	return c
}

func (a *cpuAccount) enqueue(w *cpuWaiter) {
	if a.waiters = append(a.waiters, w); len(a.waiters) > 1 {
		return
	}
	namespace := a.parent
	if namespace.waiting = append(namespace.waiting, a); len(namespace.waiting) == 1 {
		namespace.parent.waiting = append(namespace.parent.waiting, namespace)
	}
}

func (a *cpuAccount) dequeue() *cpuWaiter {
	w := a.waiters[0]
	a.waiters = a.waiters[1:]
	for ; a.parent != nil && len(a.waiters) == 0 && len(a.waiting) == 0; a = a.parent {
		a.parent.waiting = slices.DeleteFunc(a.parent.waiting, func(other *cpuAccount) bool { return other == a })
	}
	return w
}

// waiting returns how many wait for a turn, and for how long the first of them has.
func (q *cpuQueue) waiting() (n int, longest time.Duration) {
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

// stalled returns an error if one turn has lasted for the limit, and somebody has waited as long. Either alone is no
// reason: a long queue still advances, and a turn that holds up nobody does less harm than a restart.
func (q *cpuQueue) stalled(limit time.Duration) error {
	n, longest := q.waiting()
	now := time.Since(q.made)
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, p := range q.slots {
		if p.workflow != nil && min(now-p.began, longest) >= limit {
			return fmt.Errorf("a run of the workflow %s/%s has been computing for %v; runs that wait for their turn: %d",
				p.workflow.parent.name, p.workflow.name, (now - p.began).Round(time.Second), n)
		}
	}
	return nil
}
