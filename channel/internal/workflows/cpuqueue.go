package workflows

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// This file schedules CPU time fairly among workflow runs.
//
// The next turn goes to the namespace that has used the least CPU time. Within that namespace it goes to the workflow that has used the
// least, and within that workflow to the run that has waited longest.
//
// The algorithm is start-time fair queueing (Goyal, Vin and Cheng, 1996), so an idle workflow cannot save up CPU time. Most long
// computations pause regularly, but some do not, and those could occupy every slot. So there are two spare slots: one for a workflow that
// has nothing running, and one for a namespace that has nothing running.
//
// The queue has no goroutine of its own: ending a turn starts the next ones.

// cpuOwner identifies the workflow that a turn's CPU time is charged to.
type cpuOwner struct{ Namespace, Workflow string }

// cpuQueue grants turns on the CPU to workflow runs. It is safe for concurrent use.
type cpuQueue struct {
	usual int
	made  time.Time // the origin of all times here, which are durations because time.Since is cheaper than time.Now

	mu      sync.Mutex
	slots   []cpuSlot
	all     cpuAccount
	arrived uint64
}

// cpuSlot describes a computation that is using the CPU right now. The slot is free if workflow is nil.
type cpuSlot struct {
	workflow *cpuAccount
	began    time.Duration
	alone    bool
}

// cpuAccount tracks the CPU time used by a workflow, a namespace, or the entire process.
type cpuAccount struct {
	name     string
	parent   *cpuAccount
	used     time.Duration
	turns    int          // number of turns currently running
	waiters  []*cpuWaiter // oldest first; only in a workflow's account
	children map[string]*cpuAccount
	waiting  []*cpuAccount // the children with waiters
	// floor keeps idle members (a namespace's workflows, or the process's namespaces) from saving up CPU time. It is the highest usage that
	// any member had when it was given the CPU. A member that becomes active again starts with at least this usage.
	floor time.Duration
	crowd int // number of children at which the idle ones are pruned
}

type cpuWaiter struct {
	since   time.Duration
	number  uint64
	alone   bool
	granted chan int // receives the index of the granted slot
}

const (
	spareSlots = 2
	minCrowd   = 64
)

// newCPUQueue returns a cpuQueue that lets one workflow run at most the given number of turns concurrently.
func newCPUQueue(slots int) *cpuQueue {
	return &cpuQueue{usual: slots, made: time.Now(), slots: make([]cpuSlot, slots+spareSlots)}
}

// do waits for a turn, and runs f in it. f must not wait for another turn.
func (q *cpuQueue) do(o cpuOwner, f func()) {
	defer q.end(q.begin(o, false))
	f()
}

// leaveCPU yields the current turn, calls the given function (which may block), and then waits for a new turn.
type leaveCPU func(meanwhile func())

// doLong is like do, but f may yield its turn.
func (q *cpuQueue) doLong(o cpuOwner, f func(leaveCPU)) { q.run(o, false, f) }

// doAlone runs f while no other run uses the CPU. f may pause to let others compute.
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

// grant starts turns while slots are free. If the next waiter needs an exclusive turn, all others wait behind it.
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

// comesBefore reports whether workflow a is scheduled before workflow b. Both must have waiters.
func (a *cpuAccount) comesBefore(b *cpuAccount) bool {
	return cmp.Or(
		cmp.Compare(a.parent.used, b.parent.used), cmp.Compare(a.parent.turns, b.parent.turns),
		cmp.Compare(a.used, b.used), cmp.Compare(a.turns, b.turns),
		cmp.Compare(a.waiters[0].number, b.waiters[0].number),
	) < 0
}

func (a *cpuAccount) isIdle() bool { return a.turns == 0 && len(a.waiters) == 0 && len(a.waiting) == 0 }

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

// waiting returns the number of waiters, and how long the oldest has been waiting.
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

// stalled returns an error if one turn has run for the given time and some waiter has waited just as long. Both conditions are
// needed: a long queue may still be advancing, and a hung turn that blocks nobody does less harm than a restart.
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
