package limits

import (
	"cmp"
	"container/heap"
	"maps"
	"slices"
	"time"
	"unique"
)

const (
	// ahead is how long before its turn a call may get its permit, and maxUnsent how many calls of a key may have one by then.
	ahead     = 100 * time.Millisecond
	maxUnsent = 16
	// margin stretches the time between calls. They take unequal times to arrive, and a server refuses the one too many in its second.
	margin = 1.04
	// catchUp is how late a call may be without delaying the next. It must be less than the margin of a second.
	catchUp = 15 * time.Millisecond
	// maxOvertaken is how many younger calls a call may pass as it joins a queue. Calls are stored side by side, and so join out of order.
	maxOvertaken = 1024

	// maxKeys of all limits are counted apart, and shared among namespaces by budget.Usage. Further keys of a limit share
	// overflowKeys queues, which is stricter than they need. Beyond maxOverflowKeys of those, they share the one lastKey.
	maxKeys         = 1 << 20
	overflowKeys    = 1 << 12
	maxOverflowKeys = 16 * overflowKeys
	lastKey         = overflowKeys
)

// limit has the keys of which something has to be remembered: a call, a permit, a pause, or a turn that is yet to come.
type limit struct {
	lim          *Limiter
	name         Name
	rule, former Rule // see Queue.Rule

	keys    map[uint64]*key
	peak    int // the most keys that the map has had
	agenda  agenda
	turns   uint64 // numbers the entries of the agenda
	permits int
	timer   *time.Timer
}

type key struct {
	hash            uint64
	caller          unique.Handle[string] // the namespace that it counts for
	waiters         []waiter
	sent, paused    moment // when its last call was sent, and until when it is paused; 0: never
	permits, unsent int32
	// gate is held by the one call that waits for its exact turn, or for a slot at the server. So keys take turns there, too.
	gate chan struct{}

	due  moment
	turn uint64
	at   int // in the agenda, or -1
}

type waiter struct {
	owner Owner
	ref   Ref
	since int64 // in Unix nanoseconds
}

func (w waiter) isGone() bool { return !w.owner.Waits(w.ref) }

// push adds a waiter behind the older waiters. Waiters that are gone are dropped whenever the queue has to grow, which keeps
// the average cost constant.
func (k *key) push(w waiter) {
	if len(k.waiters) == cap(k.waiters) {
		k.waiters = slices.DeleteFunc(k.waiters, waiter.isGone)
		k.waiters = slices.Grow(k.waiters, len(k.waiters)/4)
	}
	at := len(k.waiters)
	for first := max(0, at-maxOvertaken); at > first && k.waiters[at-1].since > w.since; {
		at--
	}
	k.waiters = slices.Insert(k.waiters, at, w)
}

func (k *key) pop() (w waiter) {
	w, k.waiters[0] = k.waiters[0], waiter{}
	k.waiters = k.waiters[1:]
	return w
}

func (l *limit) currentRule() Rule {
	if rule, has := l.lim.rules[l.name]; has {
		return rule
	}
	return l.former
}

// key returns the key with a hash, or a shared one if the caller's namespace has no room for it.
func (l *limit) key(hash uint64, caller string) *key {
	if l.keys[hash] == nil && !l.lim.keys.Admits(caller, maxKeys) {
		if hash %= overflowKeys; l.keys[hash] == nil && !l.lim.overflow.Admits(caller, maxOverflowKeys) {
			hash = lastKey
		}
	}
	if l.keys[hash] == nil {
		k := &key{hash: hash, caller: unique.Make(caller), at: -1}
		if shared := cmp.Or(l.keys[hash%overflowKeys], l.keys[lastKey]); shared != nil { // Its last call may have been counted there.
			k.sent, k.paused = shared.sent, shared.paused
		}
		l.keys[hash] = k
		l.lim.count(k, 1)
	}
	return l.keys[hash]
}

// count notes a key that is remembered (1) or forgotten (-1).
func (lim *Limiter) count(k *key, change int64) {
	if k.hash <= lastKey {
		lim.overflow.Add(k.caller.Value(), change)
	} else {
		lim.keys.Add(k.caller.Value(), change)
	}
}

// forget deletes a key. Maps and slices do not shrink, so they are made anew when most keys are gone: else each limit could
// keep the memory of maxKeys.
func (l *limit) forget(k *key) {
	if l.keys[k.hash] != k {
		return
	}
	l.peak = max(l.peak, len(l.keys))
	delete(l.keys, k.hash)
	l.lim.count(k, -1)
	if l.peak > 64 && len(l.keys) < l.peak/4 {
		l.keys, l.agenda, l.peak = maps.Collect(maps.All(l.keys)), slices.Clone(l.agenda), 0
	}
}

// interval returns the time between two calls of a key.
func (l *limit) interval() time.Duration {
	if l.rule.Rate <= 0 {
		return 0
	}
	return time.Duration(margin * float64(time.Second) / l.rule.Rate)
}

// next returns when the next call of a key may be sent.
func (l *limit) next(k *key) moment {
	if k.sent == 0 {
		return k.paused
	}
	return max(k.sent+l.interval(), k.paused)
}

// free returns how many more permits all keys may have. A call with a permit holds a slot in a window.
func (l *limit) free() int { return max(l.lim.window, 2*l.rule.MaxInFlight) - l.permits }

// opens returns when a key may have one more permit. It is not open if one of its calls has to be sent or answered first. A key may
// have as many permits as it leaves free, so there are some for a new key however slow the calls of the others are.
func (l *limit) opens(k *key) (at moment, open bool) {
	booked, permits := time.Duration(k.unsent)*l.interval(), int(k.permits)
	full := l.rule.MaxInFlight > 0 && permits >= l.rule.MaxInFlight || permits > 0 && permits >= l.free()
	return l.next(k) + booked - ahead, !full && booked <= ahead && k.unsent < maxUnsent
}

func (l *limit) issue(k *key) *Permit {
	if k.gate == nil {
		k.gate = make(chan struct{}, 1)
	}
	l.permits++
	k.permits++
	k.unsent++
	return &Permit{limit: l, key: k, gate: k.gate}
}

// changed is called after each change of a key.
func (l *limit) changed(k *key) {
	l.schedule(k)
	l.serve()
}

// schedule puts a key on the agenda for when it is to be served or forgotten.
func (l *limit) schedule(k *key) {
	now := l.lim.now()
	at, listed := l.opens(k)
	if k.permits == 0 {
		k.gate = nil
	}
	if len(k.waiters) == 0 {
		k.waiters, at, listed = nil, l.next(k), k.permits == 0
		if listed && at <= now {
			l.forget(k)
			listed = false
		}
	}
	if k.at >= 0 {
		if listed && max(at, now) == max(k.due, now) {
			return // it keeps its place
		}
		heap.Remove(&l.agenda, k.at)
	}
	if listed {
		l.turns++
		k.due, k.turn = max(at, now), l.turns
		heap.Push(&l.agenda, k)
	}
}

// serve gives a permit to each key that is due, in turn, and sets the timer for the next.
func (l *limit) serve() {
	for len(l.agenda) > 0 && l.free() > 0 {
		k := l.agenda[0]
		if wait := k.due - l.lim.now(); wait > 0 {
			l.serveAfter(wait)
			return
		}
		heap.Pop(&l.agenda)
		for _, open := l.opens(k); open && len(k.waiters) > 0; {
			if w := k.pop(); !w.isGone() {
				w.owner.Grant(w.ref, l.issue(k))
				break
			}
		}
		l.schedule(k)
	}
	if l.timer != nil {
		l.timer.Stop()
	}
	if len(l.keys) == 0 && l.lim.limits[l.name] == l {
		delete(l.lim.limits, l.name)
	}
}

func (l *limit) serveAfter(wait time.Duration) {
	if l.timer != nil {
		l.timer.Reset(wait)
		return
	}
	l.timer = time.AfterFunc(wait, func() {
		l.lim.mu.Lock()
		defer l.lim.mu.Unlock()
		l.serve()
	})
}

// agenda is a heap of keys. The first has been due for the longest time.
type agenda []*key

func (a agenda) Len() int { return len(a) }

func (a agenda) Less(i, j int) bool {
	return a[i].due < a[j].due || a[i].due == a[j].due && a[i].turn < a[j].turn
}

func (a agenda) Swap(i, j int) {
	a[i], a[j] = a[j], a[i]
	a[i].at, a[j].at = i, j
}

func (a *agenda) Push(x any) {
	k := x.(*key)
	k.at, *a = len(*a), append(*a, k)
}

func (a *agenda) Pop() any {
	last := len(*a) - 1
	(*a)[last].at = -1
	*a = slices.Delete(*a, last, last+1)
	return nil
}
