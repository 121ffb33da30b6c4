package engine

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// How a runner tries again when it cannot subscribe.
const (
	subscribePause    = 100 * time.Millisecond
	subscribePauseMax = 10 * time.Second
)

// fetchBuffer is how many bytes one subscription may fetch ahead. They do not count against the
// budget.
const fetchBuffer = 256 << 10

// recordOverhead is the memory that a record in flight needs besides its own bytes.
const recordOverhead = 4 << 10

// sideBuffer is the fetch buffer of a side log, most of whose records are not due yet.
const sideBuffer = 64 << 10

// maxHold is how long a runner holds a record that is not due. A held record costs memory, and on
// some backends a heartbeat now and then.
const maxHold = time.Minute

// runner runs one subscription, or one of its side logs: it takes records from the group,
// as many at a time as the window and the budget allow, and starts a task for each.
type runner struct {
	eng       *Engine
	uid       string
	log       string // the channel's
	namespace string

	// source is the log that is read: the channel's, a partition of it, or a side log, whose
	// records wait no longer than maxWait; 0: for any time.
	source     string
	sideLog    bool // it is a side log
	maxWait    time.Duration
	sides      map[string]*runner // of the side logs, by purpose; guarded by eng.mu
	sidesFound bool               // the side logs were listed since the runner was made; guarded by eng.mu
	partitions []*runner          // of the channel's log but the first; guarded by eng.mu

	fetch, work context.Context // the runner's life
	endFetch    context.CancelFunc
	stop        context.CancelFunc
	suspended   atomic.Bool // the subscription is paused: see suspend
	removed     bool        // the step is no longer in its flow
	made        time.Time
	// session ends with fetch, or when the subscription is to be closed and opened again. Both are set
	// when it is opened.
	session    context.Context // as above
	endSession atomic.Pointer[context.CancelCauseFunc]
	// queue ends with work, or with a pause: for events that wait until the step has room.
	queue    context.Context // as above
	endQueue context.CancelCauseFunc

	sub      backend.Subscription // nil: to be opened; only the goroutine in run uses it
	backoff  sleep.Backoff        // before it is opened again after a failure
	due      time.Time            // when the first record of a side log is due
	alarm    *time.Timer          // wakes it then
	resting  atomic.Bool          // no goroutine runs it: see rests
	wakeFunc func()               // wake, made once
	hurry    *sidelog.Hurry       // nil unless it reads a side log without an order
	early    bool                 // the record at hand was taken before it was due; only run uses it

	slots          chan struct{} // one for each record in flight, and one to fetch
	inFlight       atomic.Int64
	held           atomic.Int64 // bytes of the budget that records in flight take
	stuck          atomic.Int64
	waiting        atomic.Int64  // tasks that wait in memory
	warnedInMemory atomic.Bool   // it was logged that they cannot wait in side logs
	unstuck        chan struct{} // wakes the fetching goroutine
	err            atomic.Pointer[error]
	keyTasks       *keyTasks   // nil unless the channel is ordered
	order          *order      // nil unless events with a key can wait in a side log
	keyQueues      *keyQueues  // of the side log that order has
	mayBeDue       atomic.Bool // there may be something in it to be read
	broker         bool        // the channel is a Broker's
	inbox          bool        // a subsystem reads it: see inbox.go
	starts         headStarts
	shares         shares
	tasks          sync.WaitGroup
}

// newRunner makes a runner for a channel's log, with up to window records in flight. It is called
// with eng.mu held.
func (eng *Engine) newRunner(uid, log, namespace string, window int) *runner {
	r := &runner{
		eng: eng, uid: uid, log: log, source: log, namespace: namespace, made: time.Now(),
		slots:   make(chan struct{}, window),
		unstuck: make(chan struct{}, 1),
		backoff: sleep.Backoff{First: subscribePause, Max: subscribePauseMax},
	}
	// Fetching ends with the dispatcher's fetching; work goes on until it is
	// stopped; a subscription that is removed ends with both.
	var endWork context.CancelFunc
	r.work, endWork = context.WithCancel(eng.working)
	r.queue, r.endQueue = context.WithCancelCause(r.work)
	r.wakeFunc = r.wake
	r.fetch, r.endFetch = context.WithCancel(eng.fetching)
	r.session = r.fetch
	r.stop = func() { r.endFetch(); endWork(); r.wake() }
	return r
}

func (r *runner) start() {
	r.eng.running.Add(1)
	go r.run()
}

// all returns the runner, and the runners of its side logs and other partitions. It is called with eng.mu held.
func (r *runner) all() []*runner {
	return append(slices.AppendSeq([]*runner{r}, maps.Values(r.sides)), r.partitions...)
}

// ordered reports whether it reads the side log in which events wait in the order of their keys.
func (r *runner) ordered() bool { return r.order != nil && r.sideLog }

// run subscribes, again and again if it must, and receives, until the runner is
// stopped or rests.
func (r *runner) run() {
	for r.fetch.Err() == nil {
		err := r.contained(r.subscribe)
		if err == nil {
			if err = r.contained(r.receive); err == nil {
				return // wake starts the next goroutine
			}
			if r.session.Err() != nil {
				err = errReopen
			}
			r.close()
		}
		switch {
		case r.fetch.Err() != nil:
		case errors.Is(err, errReopen), errors.Is(err, ErrNotOurs):
			sleep.For(r.fetch, subscribePause)
		case r.sideLog && errors.Is(err, backend.ErrNotFound):
			r.leave()
		case errors.Is(err, backend.ErrLost) && r.eng.recreate(r.fetch, r.log) == nil:
			sleep.For(r.fetch, subscribePause)
		case errors.Is(err, errNotDue):
			if r.sleep(); r.mayBeDue.Load() || r.hurry.Left() {
				r.wake()
			}
			return // wake starts the next goroutine
		default:
			r.failed(err)
		}
	}
	r.close()
	r.stop()
	r.eng.running.Done()
}

// subscribe opens the subscription unless it is open.
func (r *runner) subscribe() (err error) {
	if r.sub != nil {
		return nil
	}
	if r.eng.Letters.AwaitStart(r.fetch); r.fetch.Err() != nil {
		return r.fetch.Err() // the step may have been paused
	}
	if r.ordered() {
		if err := r.order.prepare(r); err != nil {
			return err
		}
	}
	o := backend.Options{Window: cap(r.slots), Buffer: max(fetchBuffer*cap(r.slots)/r.eng.Window, sideBuffer)}
	if r.sideLog && !r.ordered() {
		o.Buffer = sideBuffer
	}
	r.sub, err = r.eng.Backend.Subscribe(r.fetch, r.source, r.uid, o)
	if err != nil {
		r.sub = nil
		return err
	}
	r.err.Store(nil)
	r.backoff.Reset()
	if r.keyTasks != nil {
		var end context.CancelCauseFunc
		r.session, end = context.WithCancelCause(r.fetch)
		r.endSession.Store(&end)
	}
	if r.order != nil && !r.sideLog {
		r.order.opened(r.sub)
	}
	if r.eng.HeadStart != nil && !r.sideLog {
		r.starts.open(r.sub)
	}
	return nil
}

// reopen closes the subscription and opens it anew, so that records that were given back come again.
func (r *runner) reopen() {
	if end := r.endSession.Load(); end != nil {
		(*end)(errReopen)
	}
	r.wake()
}

// close leaves the group once the received records have been dealt with.
func (r *runner) close() {
	if r.ordered() {
		r.reopen() // give back the events that wait in memory: the side log's next reader needs all of them
	}
	r.endHeadStarts()
	r.tasks.Wait()
	if end := r.endSession.Swap(nil); end != nil {
		(*end)(nil)
	}
	if r.order != nil && !r.sideLog {
		r.order.opened(nil)
	}
	if r.sub != nil {
		r.sub.Close()
		r.sub = nil
	}
}

// failed logs why the subscription cannot receive, and waits before the next try.
func (r *runner) failed(err error) {
	r.err.Store(&err)
	pause := r.backoff.Next()
	r.eng.Logger.Warn("cannot receive; trying again",
		"log", r.source, "subscription", r.uid, "pause", pause, "error", err)
	sleep.For(r.fetch, pause)
}

// receive takes records until there is an error, or, without one, until the
// runner rests.
func (r *runner) receive() error {
	if r.ordered() {
		return r.order.read(r)
	}
	for !r.rests() {
		if err := r.admit(); err != nil {
			return err
		}
		rec, err := r.sub.Receive(r.session)
		if err == nil && r.sideLog {
			err = r.awaitDue(rec)
		}
		if err != nil {
			<-r.slots
			return err // the received record was not acked: it comes back
		}
		if r.starts.take(rec) || r.give(rec) {
			<-r.slots // its task has a slot already, here or in another process
			continue
		}
		if err := r.begin(rec, 0); err != nil {
			return err
		}
	}
	return nil
}

// begin starts a task as soon as the budget has room for its record.
func (r *runner) begin(rec *backend.Delivery, number uint64) error {
	n := int64(rec.Size() + recordOverhead)
	if err := r.charge(n); err != nil {
		<-r.slots
		return err // rec was not acked: it comes back
	}
	t := r.newTask(input{sub: r.sub, rec: rec, charged: n})
	t.queue.number, t.early = number, r.early
	r.take(t)
	r.early = false
	return nil
}

// sharePause is how long a subscription that holds its share waits before it looks again.
const sharePause = 10 * time.Millisecond

// charge waits for room in the budget. A subscription may hold as much as it leaves free, so that steps
// that hang with large events leave room for the events of all others. The ordered side log is always
// read on, one record at a time, because the records that have used up the budget may be waiting for it.
func (r *runner) charge(n int64) error {
	if !r.ordered() {
		for r.holdsItsShare() {
			if !sleep.For(r.session, sharePause) {
				return context.Cause(r.session)
			}
		}
		return r.eng.Budget.Acquire(r.session, r.namespace, n)
	}
	for !r.eng.Budget.TryAcquire(n) {
		if r.inFlight.Load() == 0 {
			r.eng.Budget.Force(n)
			return nil
		}
		if !sleep.For(r.session, time.Millisecond) {
			return context.Cause(r.session)
		}
	}
	return nil
}

// holdsItsShare reports whether the subscription has its share of the budget, with the memory that its tasks have grown by.
func (r *runner) holdsItsShare() bool {
	held := r.held.Load()
	return held > guaranteedShare && held+r.eng.Shares.heldBy(r.namespace, r.uid) > r.eng.Budget.Free()
}

// errNotDue: the next record is due so late that no goroutine waits for it.
var errNotDue = errors.New("not due yet")

// awaitDue waits until a record of a side log is due. No other is taken meanwhile: they
// are due later, or only a little sooner.
func (r *runner) awaitDue(rec *backend.Delivery) error {
	due := flow.Due(&rec.Record)
	if IsPendingAnswer(&rec.Record) {
		due = r.eng.answerWrites.due(rec)
	}
	r.eng.overdue.Read(r.uid, rec)
	if last := rec.Stored.Add(r.maxWait + r.maxWait/4); r.maxWait > 0 && due.After(last) {
		due = last // even if the record says so, no other record waits behind it for longer
	}
	for {
		pause := time.Until(due)
		switch {
		case pause <= 0, r.removed && r.isElsewhere(rec):
			return nil
		case r.hurry.Takes(rec):
			r.early = true
			return nil
		case pause > maxHold && r.inFlight.Load() == 0:
			r.due = due
			return errNotDue
		case !r.hurry.Pause(r.fetch, min(pause, maxHold)):
			return context.Cause(r.fetch)
		}
	}
}

// sleep lets the runner go without a goroutine until the next record is due.
func (r *runner) sleep() {
	pause := time.Until(r.due)
	if r.alarm != nil {
		r.alarm.Stop() // it was woken before its time
	}
	alarm := time.AfterFunc(math.MaxInt64, r.wakeFunc)
	r.alarm = alarm
	r.resting.Store(true) // from here on another goroutine may run it
	alarm.Reset(pause)
	if r.fetch.Err() != nil {
		r.wake() // fetching may have ended just before the runner began to sleep
	}
}

// rests reports whether the runner needs no goroutine until wake is called. Most of
// thousands of subscriptions have nothing to do at any time, and a goroutine costs
// 8 KiB of stack. If it returns true, another goroutine may already run it.
func (r *runner) rests() bool {
	s, ok := r.sub.(backend.Rester)
	session := r.session // the next run of the runner may set another
	if !ok || session.Err() != nil {
		return false
	}
	r.resting.Store(true)
	if !s.Rest(r.wakeFunc) && r.resting.CompareAndSwap(true, false) {
		return false
	}
	if session.Err() != nil {
		r.wake() // the session may have ended just before we began to rest
	}
	return true
}

// wake starts a goroutine for a runner that rests.
func (r *runner) wake() {
	if r.resting.CompareAndSwap(true, false) {
		go r.run()
	}
}

// isFull reports whether no more records are received just now.
func (r *runner) isFull() bool { return len(r.slots) == cap(r.slots) || r.tooManyStuck() }

func (r *runner) tooManyStuck() bool { return r.stuck.Load() >= int64(max(1, cap(r.slots)/4)) }

// errWindowFull: no slot of the window was free in time.
var errWindowFull = errors.New("the window is full")

// admit waits for a slot of the window. Stuck records must not fill it: beyond a quarter, fetching
// stops, since further records would only be stuck too.
func (r *runner) admit() error { return r.admitBefore(nil) }

// admitBefore is admit, but returns errWindowFull if a tick comes first.
func (r *runner) admitBefore(tick <-chan time.Time) error {
	for r.tooManyStuck() {
		select {
		case <-r.unstuck:
		case <-tick:
			return errWindowFull
		case <-r.session.Done():
			return context.Cause(r.session)
		}
	}
	select {
	case r.slots <- struct{}{}:
		return nil
	case <-tick:
		return errWindowFull
	case <-r.session.Done():
		return context.Cause(r.session)
	}
}

func (r *runner) take(t *task) {
	r.tasks.Add(1)
	r.inFlight.Add(1)
	r.held.Add(t.in.charged)
	if r.keyTasks != nil && t.in.rec.Key != "" && !r.keyTasks.enter(t.in.rec.Key, t) {
		return // runs after the earlier tasks of its key
	}
	go t.run()
}

// finish ends a task.
func (r *runner) finish(t *task) {
	r.countStuck(t, false)
	r.eng.Budget.Release(t.in.charged + t.sender.replies.Held())
	r.held.Add(-t.in.charged)
	r.inFlight.Add(-1)
	<-r.slots
	if r.keyTasks != nil && t.in.rec.Key != "" {
		if next := r.keyTasks.leave(t.in.rec.Key); next != nil {
			go next.run()
		}
	}
	r.tasks.Done()
}

// countStuck counts a task that waits, nobody knows how long: for a dead letter sink or for the backend.
func (r *runner) countStuck(t *task, stuck bool) {
	if t.stuck == stuck {
		return
	}
	t.stuck = stuck
	if stuck {
		r.stuck.Add(1)
		return
	}
	r.stuck.Add(-1)
	select {
	case r.unstuck <- struct{}{}:
	default:
	}
}

// state is called with eng.mu held.
func (r *runner) state() (s State) {
	for _, r := range r.all() {
		s.InFlight += int(r.inFlight.Load())
		s.Parked += int(r.stuck.Load())
		if err := r.err.Load(); err != nil && !r.sideLog && !r.suspended.Load() {
			s.Err = *err
		}
	}
	return s
}
