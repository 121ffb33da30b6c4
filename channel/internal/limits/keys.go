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
	// ahead is how long before its send time a call may get its permit. That leaves time to load the waiting event. maxUnsent limits a
	// key's calls that have a permit but are not sent yet.
	ahead     = 100 * time.Millisecond
	maxUnsent = 16
	// margin lengthens the interval between calls, so that network jitter does not push them over a server's per-second limit.
	margin = 1.04
	// catchUp is how late a call may be sent without delaying the next call. The two calls are then closer together than the rate allows.
	// That is safe while catchUp is below 40 ms, because we run 4% slower than the limit (see margin), which is 40 ms in each second.
	catchUp = 15 * time.Millisecond
	// maxOvertaken is how many queued calls a newly added call may overtake. Calls are stored concurrently and so can arrive out of order;
	// overtaking keeps the queue sorted by age.
	maxOvertaken = 1024

	// These caps bound the Limiter's memory. Up to maxKeys keys, across all namespaces, get a queue each. Further keys share queues, and
	// so are limited more strictly than configured. Shared queues are capped at overflowKeys per limit and maxOverflowKeys in total. After
	// that, a limit's remaining keys all share the queue lastKey.
	maxKeys         = 1 << 20
	overflowKeys    = 1 << 12
	maxOverflowKeys = 16 * overflowKeys
	lastKey         = overflowKeys
)

// limit is the state of one limit. It tracks only keys with a queued call, a permit, a pause, or an unexpired rate interval.
type limit struct {
	lim          *Limiter
	name         Name
	rule, former Rule // the rule in effect, and the rule to use if the configuration no longer has this limit

	keys    map[uint64]*key
	peak    int // the largest size of the keys map
	agenda  agenda
	turns   uint64 // a sequence number that breaks ties in the agenda
	permits int
	timer   *time.Timer
}

type key struct {
	hash            uint64
	caller          unique.Handle[string] // the namespace that the key is charged to
	waiters         []waiter
	sent, paused    moment // when the last call was sent, and when the pause ends; 0 means never
	inherited       moment // when the key was taken over from another process, or 0: see Limiter.Enqueue
	permits, unsent int32
	// gate is a lock that a call holds while it waits for one of the server's concurrency slots. So only one call per key competes for a
	// slot, and a busy key cannot crowd out the others.
	gate chan struct{}

	due moment
	// turn and at have 32 bits so that a key fits into 96 bytes, as there may be a million keys.
	turn uint32 // orders the keys that are due at once; it wraps around
	at   int32  // the index in the agenda, or -1
}

type waiter struct {
	owner Owner
	ref   Ref
	since int64 // in Unix nanoseconds
}

func (w waiter) isGone() bool { return !w.owner.Waits(w.ref) }

// push inserts w in order of age. It drops stale waiters only when the slice must grow, which keeps the amortized cost constant.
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

// key finds or creates the key for hash. It returns a shared overflow key if the caller's namespace has too many keys.
func (l *limit) key(hash uint64, caller string) *key {
	if l.keys[hash] == nil && !l.lim.keys.Admits(caller, maxKeys) {
		if hash %= overflowKeys; l.keys[hash] == nil && !l.lim.overflow.Admits(caller, maxOverflowKeys) {
			hash = lastKey
		}
	}
	if l.keys[hash] == nil {
		k := &key{hash: hash, caller: unique.Make(caller), at: -1}
		// This key's earlier calls may have gone through a shared overflow queue, so start from that queue's send time and pause.
		if shared := cmp.Or(l.keys[hash%overflowKeys], l.keys[lastKey]); shared != nil && hash != lastKey {
			k.sent, k.paused, k.inherited = shared.sent, shared.paused, shared.inherited
		}
		l.keys[hash] = k
		l.lim.count(k, 1)
	}
	return l.keys[hash]
}

// count adjusts the number of keys charged to k's namespace. change is 1 or -1.
func (lim *Limiter) count(k *key, change int64) {
	if k.hash <= lastKey {
		lim.overflow.Add(k.caller.Value(), change)
	} else {
		lim.keys.Add(k.caller.Value(), change)
	}
}

// forget deletes a key. Maps and slices never shrink, so it reallocates them when most keys are gone. Otherwise every limit could
// retain the memory for maxKeys keys.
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
	if k.sent == 0 && k.inherited != 0 {
		return max(k.inherited+min(l.interval(), maxInheritedPause), k.paused)
	}
	if k.sent == 0 {
		return k.paused
	}
	return max(k.sent+l.interval(), k.paused)
}

// free returns how many more permits the limit may grant across all keys. Each permit ties up a record in flight, so the cap is based on
// the number of records that may be in flight (Limiter.window).
func (l *limit) free() int { return max(l.lim.window, 2*l.rule.MaxInFlight) - l.permits }

// opens returns when k may get its next permit. It returns false if k has too many calls that are unsent or unanswered.
//
// All keys share one pool of permits, and a slow key must not drain it. So k may hold only about half of what the other keys leave.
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

// changed reschedules k and grants any permits that are due. Call it after every change to a key.
func (l *limit) changed(k *key) {
	l.schedule(k)
	l.serve()
}

// schedule puts k in the timer heap, at the time of its next permit. An idle key is scheduled for deletion instead.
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
			return // the due time is unchanged, so k keeps its position
		}
		heap.Remove(&l.agenda, int(k.at))
	}
	if listed {
		l.turns++
		k.due, k.turn = max(at, now), uint32(l.turns)
		heap.Push(&l.agenda, k)
	}
}

// serve grants permits to the due keys, round-robin, and sets the timer for the next key.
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

// agenda is a min-heap of keys, ordered by due time.
type agenda []*key

func (a agenda) Len() int { return len(a) }

func (a agenda) Less(i, j int) bool {
	return a[i].due < a[j].due || a[i].due == a[j].due && int32(a[i].turn-a[j].turn) < 0
}

func (a agenda) Swap(i, j int) {
	a[i], a[j] = a[j], a[i]
	a[i].at, a[j].at = int32(i), int32(j)
}

func (a *agenda) Push(x any) {
	k := x.(*key)
	k.at, *a = int32(len(*a)), append(*a, k)
}

func (a *agenda) Pop() any {
	last := len(*a) - 1
	(*a)[last].at = -1
	*a = slices.Delete(*a, last, last+1)
	return nil
}
