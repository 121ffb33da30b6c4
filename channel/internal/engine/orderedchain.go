package engine

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// In an ordered Sequence, an event may skip the next step's log only if no earlier event of its key can be unacked in that log or in
// its queue. In any doubt the event is stored, which is always right. Three facts make up the proof:
//
//   - A task holds its key at the step where its record is, and at each step that it goes on to, until the task ends. So nothing
//     overtakes within a chain, and a step gets one call of a key at a time.
//   - This process leads the key's partition of the next step and of the steps before it. So no other process stores the flow's events
//     there. The backends bring these leaders together (backend.Affinity).
//   - The key is neither in the step's queues (keyQueues) nor in its log (storedKeys).
//
// After a crash, the key's records are redelivered in their order, and the new leader browses the later logs before it skips them.

// maxPodChain is how long a pod may go on starting the steps of an ordered chain. On every backend, a lease lasts at least that much
// longer than Leader.Term reports it.
const maxPodChain = time.Second

// orderedChains finds the state of the steps whose logs an event with a key may skip.
type orderedChains struct {
	byLog     atomic.Pointer[map[string][]*order] // indexed by partition
	writeTime average                             // of writes to ordered logs
}

// average is a moving average. Concurrent updates may be lost.
type average struct{ nanos atomic.Int64 }

func (a *average) add(d time.Duration) {
	const weight = 8
	if old := a.get(); old > 0 {
		d = old + (d-old)/weight
	}
	a.nanos.Store(int64(d))
}

func (a *average) get() time.Duration { return time.Duration(a.nanos.Load()) }

// linkOrders connects the partitions of consecutive ordered steps. eng.mu must be held.
func (eng *Engine) linkOrders(v *flow.View) {
	byLog, previous := map[string][]*order{}, map[*order]*order{}
	var all []*order
	for s := range v.Steps() {
		own := eng.runners[s.UID].orders()
		if all = append(all, own...); len(own) == 0 || s.Next == nil {
			continue
		}
		if next := eng.runners[s.Next.UID].orders(); len(next) == len(own) {
			byLog[s.Next.Channel.LogName()] = next
			for i, o := range next {
				previous[o] = own[i]
			}
		}
	}
	eng.chains.byLog.Store(&byLog)
	for _, o := range all {
		if o.previous.Swap(previous[o]) != previous[o] {
			o.stored.forget()
		}
		var first *backend.AffinityTarget
		for p := previous[o]; p != nil; p = previous[p] {
			first = &backend.AffinityTarget{Log: p.main.source, Group: p.main.uid, LedHere: func() bool { return p.terms() != 0 }}
		}
		o.affinity.Set(first)
	}
}

// orders returns the ordering state of each partition. Call it on the runner of partition 0, with eng.mu held.
func (r *runner) orders() (all []*order) {
	if r.order == nil {
		return nil
	}
	for _, p := range append([]*runner{r}, r.partitions...) {
		if p.order != nil {
			all = append(all, p.order)
		}
	}
	return all
}

// orderOf returns the state of the key's partition, or nil if the log of c cannot be skipped.
func (cs *orderedChains) orderOf(c *flow.Channel, key string) *order {
	var all []*order
	if byLog := cs.byLog.Load(); byLog != nil {
		all = (*byLog)[c.LogName()]
	}
	if len(all) == 0 || key == "" {
		return nil
	}
	return all[backend.PartitionOf(&backend.Record{Key: key}, true, len(all))]
}

// wrote is called after each write to an ordered log, also after a failed one, whose record may be there all the same. That is early
// enough, because the writing task still holds the key at the step before.
func (cs *orderedChains) wrote(c *flow.Channel, key string, began time.Time) {
	cs.writeTime.add(time.Since(began))
	if o := cs.orderOf(c, key); o != nil {
		o.stored.add(key)
	}
}

// called notes how long an ordered step took.
func (cs *orderedChains) called(h *flow.Hop, key string) {
	if o := cs.orderOf(h.Channel, key); o != nil && h.Leg == flow.ToStep && h.Result.Err == nil {
		o.callTime.add(h.CallTime())
	}
}

// terms identifies a period in which this process has led the step and all linked steps before it. It is 0 outside such a period.
func (o *order) terms() (sum uint64) {
	for ; o != nil; o = o.previous.Load() {
		term, _ := o.term()
		if term == 0 || o.main.fetch.Err() != nil {
			return 0
		}
		sum += term
	}
	return sum
}

// keyLock is a task's hold on its key at a step whose log its event skips.
type keyLock struct {
	order *order
	step  *flow.Step
	terms uint64
}

func (l keyLock) isValid() bool { return l.order.terms() == l.terms }

// lockAt returns the task's lock at s, or nil.
func (q *queueEntry) lockAt(s *flow.Step) *keyLock {
	if i := slices.IndexFunc(q.locks, func(l keyLock) bool { return l.step.UID == s.UID }); i >= 0 {
		return &q.locks[i]
	}
	return nil
}

// orderAt returns the ordering state of s if the task holds its key there, or else nil.
func (q *queueEntry) orderAt(s *flow.Step) *order {
	if s.UID == q.r.uid {
		return q.r.order
	}
	if l := q.lockAt(s); l != nil {
		return l.order
	}
	return nil
}

// keepsOrderTo reports whether e may go from s to its successor n without being stored. If so, the task then holds its key at n.
func (t *task) keepsOrderTo(s, n *flow.Step, e *event.Event) bool {
	if !n.Channel.Ordered {
		return true
	}
	eng, key := t.r.eng, t.in.rec.Key
	switch {
	case e.Get("partitionkey") != key:
		return false
	case key == "":
		return true
	case eng.Sides.IsShut(), t.r.session.Err() != nil, t.in.view().IsRedriven(), t.queue.prefersPipeline(n):
		return false
	}
	if t.queue.lockAt(n) == nil {
		from, o := t.queue.orderAt(s), eng.chains.orderOf(n.Channel, key)
		if from == nil || o == nil || o.main.uid != n.UID || o.previous.Load() != from || !t.queue.lock(o, n) {
			return false
		}
	}
	return t.queue.leads() && !t.isEditedSince(n)
}

// leads reports whether this process has led the task's steps ever since the task came to them.
func (q *queueEntry) leads() bool {
	term, _ := q.r.order.term()
	return term != 0 && term == q.term && !slices.ContainsFunc(q.locks, func(l keyLock) bool { return !l.isValid() })
}

// prefersPipeline reports whether storing the event for n is faster than going on. A chain holds up its key's next event, whereas
// stored events of one key can be at all steps at once. That pays only if busy keys leave a good part of the window waiting.
func (q *queueEntry) prefersPipeline(n *flow.Step) bool {
	const waitingShare = 4
	key, chains := q.in.rec.Key, &q.r.eng.chains
	if q.r.keyTasks == nil || q.r.keyTasks.queued(key) == 0 {
		return false
	}
	if all := int(q.r.inFlight.Load()); (all-q.r.keyTasks.running())*waitingShare < all {
		return false
	}
	var rest time.Duration
	for ; n != nil && n.Channel.Ordered; n = n.Next {
		if o := chains.orderOf(n.Channel, key); o != nil {
			rest += o.callTime.get()
		}
	}
	return rest > chains.writeTime.get()
}

// lock takes the task's key at step n, unless an earlier event of the key may be there.
func (q *queueEntry) lock(o *order, n *flow.Step) bool {
	key, terms := q.in.rec.Key, o.terms()
	// Check the log before the queues, because an event moves from the log to its queue.
	if terms == 0 || !o.stored.awaitAbsence(q.r.session, key, terms, func() bool { return o.hasQueue(key) || q.prefersPipeline(n) }) {
		return false
	}
	if o.join() == nil {
		return false
	}
	if !o.main.keyTasks.tryEnter(key) {
		o.main.tasks.Done()
		return false
	}
	o.direct.enter(key, nil)
	if q.locks = append(q.locks, keyLock{o, n, terms}); !q.findsNoQueue(o) {
		q.locks = q.locks[:len(q.locks)-1]
		o.unlock(key)
		return false
	}
	return true
}

func (q *queueEntry) findsNoQueue(o *order) bool {
	l := o.begin()
	if l == nil {
		return false
	}
	defer o.end()
	key := q.in.rec.Key
	return o.findRedriven(q.r.session, l, q.in.received) && !l.has(key) && o.isSettled(q.r.session, l, key)
}

func (o *order) hasQueue(key string) bool {
	l := o.begin()
	if l == nil {
		return false
	}
	defer o.end()
	return l.has(key)
}

func (o *order) unlock(key string) {
	o.direct.leave(key)
	if next := o.main.keyTasks.leave(key); next != nil {
		go next.run()
	}
	o.main.tasks.Done()
}

// storeFirstAt is storeFirst for a step whose log the event has skipped.
func (q *queueEntry) storeFirstAt(l *keyLock, s *flow.Step, e, answer *event.Event, p *flow.Progress) error {
	there := queueEntry{r: l.order.main, in: q.in, out: q.out}
	err := there.storeFirst(s, e, answer, p)
	if err != nil && (l.order.isDeposed(q.r.session) || !l.isValid()) {
		q.r.reopen() // start over from the record, because only the step's new leader can queue the event
	}
	return err
}

// stepsInOrder returns how many of the first steps of s's chain a pod may run, and takes the key at each.
func (t *task) stepsInOrder(s *flow.Step, most int) int {
	if !t.r.eng.mayRunInPod(s) {
		return 1
	}
	n := 1
	for n < most && t.keepsOrderTo(s.Chain.Step(n-1), s.Chain.Step(n), t.at.Event) {
		n++
	}
	return n
}

// podOrder returns the conditions under which a pod runs the steps that stepsInOrder has counted.
func (q *queueEntry) podOrder() *flow.PodOrder {
	if q.in.rec.Key == "" {
		return &flow.PodOrder{}
	}
	return &flow.PodOrder{Within: maxPodChain, Leads: q.leads}
}
