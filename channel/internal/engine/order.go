package engine

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// On an ordered channel, once an event has to wait, later events of the same key wait behind it.
// All waiting events are in one side log, so that the events of other keys go on:
//
//	ns/c                        ... a4 b1 a3       b1 goes on, a3 and a4 go behind a2
//	ns/c//<uid>/retry-ordered   c2 a2 c1 a1        a1 and c1 failed, and are due at some time
//
// Only the process that gets the records of the channel's log reads the side log, as it has to know which
// keys have a queue. Whenever the first event of some key is due, it reads the side log once through.
// That event goes on, and so do the events behind it; all others are stored again at the end.
//
// A process that takes over does not know the queues. It first reads the side log once through, and
// nothing that has a key goes on before.
type order struct {
	main    *runner // of the channel's log, or of a partition of it
	purpose string  // of the side log
	// leader is its subscription, if that is a backend.Leader.
	leader atomic.Pointer[backend.Leader]
	side   atomic.Pointer[runner] // of the side log
	// lostAt is when this process lost the leadership, in Unix nanoseconds; 0 while it leads.
	lostAt atomic.Int64

	asking sync.Mutex // held while the backend is asked whether there are any queues

	mu        sync.Mutex
	changed   sync.Cond  // storing is 0, or replacing has ended
	storing   int        // events that are being stored with their numbers
	replacing bool       // the queues, as soon as storing is 0
	keyQueues *keyQueues // nil: not known
}

func newOrder(main *runner, purpose string) *order {
	o := &order{main: main, purpose: purpose}
	o.changed.L = &o.mu
	return o
}

const (
	// leaderPollInterval is how often this process checks whether it is the one to read the side log, and
	// rescanInterval how often it checks whether others have stored something there.
	leaderPollInterval = 10 * time.Second
	rescanInterval     = 5 * time.Minute
	// letGoAfter is how long this process may keep another one from getting the records.
	letGoAfter = 2 * time.Second
	// readPause is how long the reader waits for a record before it asks the backend whether there are any.
	readPause = time.Second
	// linger is how long the side log stays open when nothing there is due soon.
	linger = 5 * time.Second
	// After a reading, the side log rests readRest times as long as was spent on records that were only stored again.
	// Each of those counts for minReadCost at least.
	readRest    = 3
	minReadCost = 50 * time.Microsecond
)

var (
	// ErrNotOurs: another process gets the records of the channel's log.
	ErrNotOurs = errors.New("another process gets the records of its log")
	// errReopen: a subscription is closed and opened again, so that the records given back come again.
	errReopen = errors.New("some events have to be read again")
)

func (o *order) log() string { return backend.SideLog(o.main.log, o.main.uid, o.purpose) }

// opened sets the subscription to the channel's log; nil once it is closed.
func (o *order) opened(sub backend.Subscription) {
	o.leader.Store(nil)
	if l, ok := sub.(backend.Leader); ok {
		o.leader.Store(&l)
	}
}

// term returns this process's term as leader, or 0 if another process leads. known is false if the
// backend cannot tell.
func (o *order) term() (term uint64, known bool) {
	if l := o.leader.Load(); l != nil {
		return (*l).Term()
	}
	return 0, false
}

// able reports whether events with a key can wait in the side log, which needs a backend that
// reports the leader.
func (o *order) able() bool {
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

// begin returns the queues if they are ours and known, and keeps them until end is called.
func (o *order) begin() *keyQueues {
	o.mu.Lock()
	defer o.mu.Unlock()
	if l := o.keyQueues; !o.replacing && l != nil && l.known.Load() && o.holds(l) {
		o.storing++
		return l
	}
	return nil
}

// beginFor is begin for a task of r.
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

// replace waits until no event is being stored, and sets the queues to f's result.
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

// await is beginFor, but waits until the queues are known. If it returns nil, r's received records
// are to be given back.
func (o *order) await(r *runner) *keyQueues {
	backoff := sleep.Backoff{First: time.Millisecond, Max: subscribePause}
	for r.session.Err() == nil {
		if l := o.beginFor(r); l != nil || r.sideLog {
			return l
		}
		if o.main.eng.Sides.IsShut() {
			return nil // nobody reads the side log now: see enterKeyQueue
		}
		if !o.ask(r.session) {
			backoff.Wait(r.session)
		}
	}
	return nil
}

// ask has the queues be learnt, unless another task does. It reports whether they are known now.
func (o *order) ask(ctx context.Context) bool {
	if !o.asking.TryLock() {
		return false
	}
	defer o.asking.Unlock()
	l, err := o.learn(ctx)
	o.letGo(err)
	return err == nil && l.known.Load()
}

// learn returns the queues, which may have to be read from the side log before they are known.
func (o *order) learn(ctx context.Context) (*keyQueues, error) {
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
		if n, _ := l.left(); n > 0 || !l.known.Load() || time.Since(l.since) < rescanInterval {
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
		lag, err = o.main.eng.Backend.Lag(ctx, o.log(), o.main.uid)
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

// letGo closes the subscription to the channel's log, and opens it again, if another process is to
// get the records: the new leader may have to wait until this process has given back its records.
func (o *order) letGo(err error) {
	if !errors.Is(err, ErrNotOurs) {
		o.lostAt.Store(0)
		return
	}
	now := time.Now().UnixNano()
	if o.lostAt.CompareAndSwap(0, now) || now-o.lostAt.Load() < int64(letGoAfter) {
		return
	}
	// While the backend is away it is nobody's turn, and the subscription mends itself.
	if _, err := o.main.eng.Backend.Lag(o.main.fetch, o.main.source, o.main.uid); err == nil {
		o.lostAt.Store(0)
		o.main.reopen()
	}
}

// wake makes the side log be read if an event there may be due.
func (o *order) wake() {
	if side := o.side.Load(); side != nil {
		side.mayBeDue.Store(true)
		side.wake()
	}
}

// HurryOrders has each side log with queues be read once more, so that cancelled events leave it, and their keys go on.
// A cancellation does not say where its run is by now.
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
	if l != nil { // else the side log is yet to be read
		l.hurry()
		o.wake()
	}
}

// keyTasks runs the tasks of one key one after the other, in the order in which they entered, and
// tasks of different keys side by side. Events that wait for long are not here: see order.
type keyTasks struct {
	mu      sync.Mutex
	waiting map[string][]*task // present: a task of that key runs
}

// enter reports whether t may run now; if not, a later leave returns it.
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

// enterKeyQueue lets an event with a key go on if none of its key waits. Otherwise it puts it behind
// them, or gives it back, and returns how the task ends.
func (t *task) enterKeyQueue() (e flow.Ending, ended bool) {
	r := t.r
	switch {
	case r.session.Err() != nil:
		return flow.GivenBack, true // as the previous event of its key may have been given back
	case !r.sideLog && (!r.order.able() || r.eng.Sides.IsShut()):
		return 0, false
	case r.sideLog && r.isCancelled(t.in.head):
		return 0, false // it need not wait for its turn, as no step gets it
	}
	for pauses := 1; ; pauses++ {
		l := r.order.await(r)
		if l == nil {
			return flow.GivenBack, true
		}
		first, err := t.queue.enter(l)
		if first {
			return 0, false
		}
		if errors.Is(err, sidelog.ErrBesideOlderRelease) && !r.sideLog {
			return 0, false // an older program would not wait either
		}
		if err == nil {
			t.queue.requeued = r.sideLog
			return flow.SetAside, true
		}
		r.countStuck(t, true)
		sleep.For(r.session, StuckPause(pauses, sideLogAgain))
		r.countStuck(t, false)
	}
}

// queueEntry is the component of a task that stands for its event in the queue of the event's key.
type queueEntry struct {
	r   *runner
	in  *input
	out *writer

	number   uint64 // of the event in the queue, if it has one: see order
	queued   bool   // it is in the side log now
	requeued bool   // the record was appended to the same side log again
}

// IsCancelled reports whether the run of an event for the subscription of r is cancelled.
func (r *runner) isCancelled(e *event.Event) bool {
	eng := r.eng
	s := eng.Tables.Current().Step(r.uid)
	return s != nil && eng.hooks.Cancellations.IsCancelled(s, e)
}

// enter stores the event behind the others of its key, unless it is the first. It ends the hold on l.
func (q *queueEntry) enter(l *keyQueues) (first bool, err error) {
	defer q.r.order.end()
	rank := q.rankIn(l)
	if rank == rankBehind {
		err = q.storeLast(l)
	}
	return rank == rankFirst, err
}

func (q *queueEntry) rankIn(l *keyQueues) keyRank {
	if q.r.sideLog {
		return l.rankOf(q.in.rec.Key, q.number)
	}
	if q.number = l.follow(q.in.rec.Key); q.number == 0 {
		return rankFirst
	}
	return rankBehind
}

// storeLast stores the event as it came, at the end of the side log.
func (q *queueEntry) storeLast(l *keyQueues) error {
	v := q.r.eng.Tables.Hold()
	defer v.Release()
	s := v.Step(q.r.uid)
	if s == nil {
		return backend.ErrNotFound
	}
	l.moved.Add(1)
	err := q.storeInQueue(s, l, q.in.head, q.in.answer, q.in.progress)
	if err != nil && !q.r.sideLog {
		l.remove(q.in.rec.Key, q.number)
	}
	return err
}

// storeFirst stores an event that the others of its key have to wait for.
func (q *queueEntry) storeFirst(s *flow.Step, e, answer *event.Event, p *flow.Progress) error {
	o := q.r.order
	l := o.beginFor(q.r)
	if l == nil {
		if q.r.sideLog {
			q.r.reopen() // the new leader has to read all of the side log
		}
		if term, _ := o.term(); term == 0 {
			o.letGo(ErrNotOurs)
		}
		return ErrNotOurs
	}
	defer o.end()
	q.number = l.put(q.in.rec.Key, q.number, p.Tried.NotBefore)
	err := q.storeInQueue(s, l, e, answer, p)
	switch {
	case err == nil && q.r.isCancelled(e): // just now: the reading for that may have missed it
		o.hurry()
	case err == nil:
		o.wake()
	case q.r.sideLog:
		l.put(q.in.rec.Key, q.number, time.Unix(0, neverDue))
	default:
		l.remove(q.in.rec.Key, q.number)
	}
	return err
}

func (q *queueEntry) storeInQueue(s *flow.Step, l *keyQueues, e, answer *event.Event, p *flow.Progress) error {
	err := q.out.storeInSideLog(s, q.r.order.purpose, e, answer, p, l.header(q.number))
	if err == nil && !q.r.order.holds(l) {
		return ErrNotOurs // the new leader may have read the queues already: the record stays
	}
	q.queued = err == nil
	return err
}

// leaveQueue is called with how a task ends.
func (q *queueEntry) leaveQueue(e flow.Ending) {
	r, key := q.r, q.in.rec.Key
	switch {
	case key == "":
	case e == flow.GivenBack:
		if r.sideLog {
			r.keyQueues.retry(key, q.number)
		}
		r.reopen()
	case r.sideLog && !q.queued:
		r.keyQueues.remove(key, q.number)
	}
}
