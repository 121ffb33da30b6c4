package engine

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// order preserves per-key ordering: once an event has to wait, later events with the same key queue behind it. All waiting events
// move to one side log, so that other keys are not blocked:
//
//	log                                    events (a1 is the first event with key a)
//	channel:   ns/c                        ... a4 b1 a3    b1 is delivered now; a3 and a4 move to the side log, behind a2
//	side log:  ns/c//<uid>/retry-ordered   c2 a2 c1 a1     a1 and c1 failed and wait for a retry; a2 and c2 wait for them
//
// Only one process, the leader, reads the side log. It is the process that receives the channel's records, because that process must know
// which keys have a queue.
//
// When the first event of a key is due, the leader scans the side log, and delivers that key's queue. A log can only be consumed in order,
// so the scan gets past the other events by appending them to the side log again.
//
// A new leader first scans the side log to rebuild the queues. It delivers no event with a key until then.
type order struct {
	main    *runner // reads the channel's log, or one partition of it
	purpose string  // the last part of the side log's name
	// leader tells us whether this process is the leader. It is our subscription to the channel's log, or nil if that subscription is
	// closed or does not implement backend.Leader.
	leader atomic.Pointer[backend.Leader]
	side   atomic.Pointer[runner] // reads the side log

	direct keyTasks // the keys with an event in flight that came straight from the channel's log, not from a queue
	strays strays

	// These fields let events skip the channel's log: see orderedchain.go.
	previous atomic.Pointer[order] // the same partition of the step whose answers may skip the log, or nil
	affinity backend.Affinity
	stored   storedKeys
	callTime average

	loading sync.Mutex // held by the task that is loading the queues

	mu        sync.Mutex
	changed   sync.Cond  // signalled when storing drops to 0 or replacing is cleared
	storing   int        // the number of tasks that have called order.begin but not yet order.end
	replacing bool       // true while replace is running
	keyQueues *keyQueues // nil until loaded

	open    context.Context // ends when the subscription to the channel's log begins to close; nil before the first subscription
	endOpen context.CancelFunc
}

func newOrder(main *runner, purpose string) *order {
	o := &order{main: main, purpose: purpose, strays: strays{turn: make(chan struct{}, 1)}}
	o.changed.L = &o.mu
	o.stored.order, o.stored.hurry = o, make(chan struct{}, 1)
	return o
}

const (
	// leaderPollInterval is how often a process checks whether it has become the leader. rescanInterval is how often the leader
	// checks whether other processes have written to the side log.
	leaderPollInterval = 10 * time.Second
	rescanInterval     = 5 * time.Minute
	// yieldAfter is how long a process keeps its unacked records after losing the leadership. It then releases them, because the
	// new leader may be waiting for them.
	yieldAfter = 2 * time.Second
	// readPause is how long the reader waits for a record before it asks the backend whether there are any.
	readPause = time.Second
	// linger is how long the side log stays open when nothing there is due soon.
	linger = 5 * time.Second
	// A scan of the side log rewrites every record that it cannot deliver yet, which is costly. So the reader pauses after each scan, for
	// up to readRest times as long as the rewriting took. Each rewritten record counts as at least minReadCost.
	readRest    = 3
	minReadCost = 50 * time.Microsecond
	// Time spent calling the step must not lengthen the pause between side log scans, or a busy key would stall. So a scan's measured
	// duration counts only if the scan mostly rewrote records: at least maxRequeued for each event that it delivered.
	maxRequeued = 32
	// keyPoll is the poll interval of an event that waits in memory for another event with the same key.
	keyPoll = 20 * time.Millisecond
)

var (
	// ErrNotOurs means that another process is the leader for the channel's log.
	ErrNotOurs = errors.New("another process gets the records of its log")
	// errReopen makes a runner resubscribe, so that its unacked records are redelivered.
	errReopen = errors.New("some events have to be read again")
)

func (o *order) log() string { return backend.SideLog(o.main.log, o.main.uid, o.purpose) }

// opened records the current subscription to the channel's log. Pass nil when it is closed.
func (o *order) opened(sub backend.Subscription) {
	o.leader.Store(nil)
	if l, ok := sub.(backend.Leader); ok {
		o.mu.Lock()
		o.open, o.endOpen = context.WithCancel(o.main.session)
		o.mu.Unlock()
		o.leader.Store(&l)
	} else if sub != nil {
		o.main.eng.noKeyQueues.Store(true)
	}
}

// join keeps the subscription open until the caller calls o.main.tasks.Done. It returns o.open, or nil if it is too late.
func (o *order) join() context.Context {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.open == nil || o.open.Err() != nil {
		return nil
	}
	o.main.tasks.Add(1)
	return o.open
}

// closing makes join fail until the next subscription.
func (o *order) closing() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.open != nil {
		o.endOpen()
	}
}

// term returns this process's leadership term, or 0 if another process leads. The bool is false if the backend cannot tell.
func (o *order) term() (term uint64, known bool) {
	if l := o.leader.Load(); l != nil {
		return (*l).Term()
	}
	return 0, false
}

// usable reports whether events with a key can wait in the side log. That requires a backend that reports the leader.
func (o *order) usable() bool {
	if o == nil {
		return false
	}
	_, known := o.term()
	return known
}

func (o *order) holds(l *keyQueues) bool {
	term, _ := o.term()
	return term != 0 && l.term == term
}

// begin returns the per-key queues, and keeps them from being replaced until o.end is called. It returns nil if they are not loaded or
// another process is the leader.
func (o *order) begin() *keyQueues {
	o.mu.Lock()
	defer o.mu.Unlock()
	if l := o.keyQueues; !o.replacing && l != nil && l.known.Load() && o.holds(l) {
		o.storing++
		return l
	}
	return nil
}

// beginFor returns the per-key queues, like begin. If r reads the side log, it gets them even while they are still loading.
func (o *order) beginFor(r *runner) *keyQueues {
	if !r.sideLog {
		return o.begin()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.replacing {
		o.changed.Wait()
	}
	if o.keyQueues == r.keyQueues && o.holds(r.keyQueues) {
		o.storing++
		return r.keyQueues
	}
	return nil
}

func (o *order) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.storing--; o.storing == 0 {
		o.changed.Broadcast()
	}
}

// replace swaps the per-key queues for f's result. It first waits until every task that is using them has called o.end.
func (o *order) replace(f func(*keyQueues) *keyQueues) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.replacing {
		o.changed.Wait()
	}
	o.replacing = true
	for o.storing > 0 {
		o.changed.Wait()
	}
	l := o.keyQueues
	o.mu.Unlock()
	defer func() {
		o.mu.Lock()
		o.keyQueues, o.replacing = l, false
		o.changed.Broadcast()
	}()
	l = f(l)
}

// await is like beginFor, but waits until the per-key queues are loaded. If it returns nil, r must leave its records for redelivery.
func (o *order) await(r *runner) *keyQueues {
	backoff := sleep.Backoff{First: time.Millisecond, Max: subscribePause}
	for r.session.Err() == nil {
		if l := o.beginFor(r); l != nil || r.sideLog {
			return l
		}
		if o.main.eng.Sides.IsShut() {
			return nil // side logs are disabled, so the queues would never load: see enterKeyQueue
		}
		if !o.tryLoad(r.session) {
			backoff.Wait(r.session)
		}
	}
	return nil
}

// tryLoad starts loading the queues, unless another task is doing so. It reports whether they are fully loaded.
func (o *order) tryLoad(ctx context.Context) bool {
	if !o.loading.TryLock() {
		return false
	}
	defer o.loading.Unlock()
	l, err := o.load(ctx)
	if errors.Is(err, ErrNotOurs) {
		o.yieldToLeader(ctx)
	}
	return err == nil && l.known.Load()
}

// load returns the queues for the current leadership term. If they have to be rebuilt, it starts a scan of the side log, but does
// not wait for the scan to finish.
func (o *order) load(ctx context.Context) (*keyQueues, error) {
	term, _ := o.term()
	if term == 0 {
		return nil, ErrNotOurs
	}
	o.mu.Lock()
	for o.replacing {
		o.changed.Wait()
	}
	l := o.keyQueues
	o.mu.Unlock()
	if l != nil && l.term == term {
		if n, _ := l.left(); n > 0 || l.used.Load() || !l.known.Load() || time.Since(l.since) < rescanInterval {
			return l, nil
		}
	}
	var next *keyQueues
	err := errReopen
	o.replace(func(now *keyQueues) *keyQueues {
		if now != l {
			return now
		}
		var lag backend.Lag
		lag, err = o.main.eng.Backend.Lag(backend.ConfirmEmpty(ctx), o.log(), o.main.uid)
		if err = backend.IgnoreNotFound(err); err != nil {
			return now
		}
		next = newKeyQueues(term, o.main.eng.Nonces.Next(), lag.Records == 0)
		return next
	})
	if err == nil && !next.known.Load() {
		o.main.eng.ReadSides(o.log())
		o.wake()
	}
	return next, err
}

// forget drops the queues, so that they are read from the side log again.
func (o *order) forget(l *keyQueues) {
	o.replace(func(now *keyQueues) *keyQueues {
		if now == l {
			return nil
		}
		return now
	})
}

// yieldToLeader resubscribes if this process has lost the leadership, which frees its unacked records for the new leader.
func (o *order) yieldToLeader(ctx context.Context) {
	if o.isDeposed(ctx) {
		o.main.reopen()
	}
}

// isDeposed tells a lost leadership from a late heartbeat, which can take yieldAfter. During an outage there is no leader, and the
// subscription recovers by itself. So that time begins only when the backend has answered.
func (o *order) isDeposed(ctx context.Context) bool {
	if term, _ := o.term(); term != 0 {
		return false
	}
	_, err := o.main.eng.Backend.Lag(ctx, o.main.source, o.main.uid)
	return err == nil && !o.awaitTerm(ctx)
}

// awaitTerm waits up to yieldAfter until this process leads, and reports whether it does.
func (o *order) awaitTerm(ctx context.Context) bool {
	for end := time.Now().Add(yieldAfter); ; {
		if term, _ := o.term(); term != 0 || !time.Now().Before(end) || !sleep.For(ctx, keyPoll) {
			return term != 0
		}
	}
}

// wake wakes the side log's runner to check for due events.
func (o *order) wake() {
	if side := o.side.Load(); side != nil {
		side.mayBeDue.Store(true)
		side.wake()
	}
}

// HurryOrders rescans the ordered side logs, so that cancelled events are removed and stop blocking their keys. It scans all of
// them, because a cancellation does not say where its run is now.
func (eng *Engine) HurryOrders() {
	eng.mu.Lock()
	defer eng.mu.Unlock()
	for _, first := range eng.runners {
		for _, r := range append([]*runner{first}, first.partitions...) {
			if r.order != nil {
				r.order.hurry()
			}
		}
	}
}

func (o *order) hurry() {
	o.mu.Lock()
	l := o.keyQueues
	o.mu.Unlock()
	if l != nil { // if the queues are not loaded yet, loading them will scan the side log anyway
		l.hurry()
		o.wake()
	}
}

// keyTasks runs tasks with the same key one at a time, in arrival order. Long waits are handled by the [order] type instead.
type keyTasks struct {
	mu       sync.Mutex
	waiting  map[string][]*task // a key is present while one of its tasks runs
	requeues map[string]int     // counts the unfinished tasks that have called queueEntry.passKey
}

// enter reports whether t may run now. If not, t is queued, and a later call to leave returns it.
func (k *keyTasks) enter(key string, t *task) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.waiting == nil {
		k.waiting = make(map[string][]*task)
	}
	q, busy := k.waiting[key]
	if busy {
		k.waiting[key] = append(q, t)
		return false
	}
	k.waiting[key] = nil
	return true
}

// tryEnter is like enter, but queues nothing.
func (k *keyTasks) tryEnter(key string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if _, busy := k.waiting[key]; busy {
		return false
	}
	if k.waiting == nil {
		k.waiting = make(map[string][]*task)
	}
	k.waiting[key] = nil
	return true
}

func (k *keyTasks) running() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.waiting)
}

func (k *keyTasks) has(key string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, busy := k.waiting[key]
	return busy
}

// leave ends the running task of a key and returns the task to run next, if any.
func (k *keyTasks) leave(key string) *task {
	k.mu.Lock()
	defer k.mu.Unlock()
	q := k.waiting[key]
	if len(q) == 0 {
		delete(k.waiting, key)
		return nil
	}
	k.waiting[key] = q[1:]
	return q[0]
}
