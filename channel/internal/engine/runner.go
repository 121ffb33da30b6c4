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

// The backoff of a runner that fails to subscribe.
const (
	subscribePause    = 100 * time.Millisecond
	maxSubscribePause = 10 * time.Second
)

// fetchBuffer is how many bytes one subscription may prefetch. They do not count against the memory budget.
const fetchBuffer = 256 << 10

// recordOverhead is the memory that a record in flight needs besides its own bytes.
const recordOverhead = 4 << 10

// sideBuffer is how many bytes to prefetch from a side log. It is small, because most records there are not due yet.
const sideBuffer = 64 << 10

// maxHold is how long a runner may keep a record in memory until it is due. On some backends, holding a record costs heartbeats.
const maxHold = time.Minute

// runner consumes one log of a subscription. It starts a task for each record, as far as the window and the memory budget allow.
type runner struct {
	eng       *Engine
	uid       string
	log       string // the name of the channel's log
	namespace string

	// source is the log that the runner reads: the channel's log, one of its partitions, or a side log. For a side log, maxWait is the
	// longest delay of its records; 0 means no limit.
	source     string
	sideLog    bool // true if source is a side log
	maxWait    time.Duration
	sides      map[string]*runner // the side logs' runners, keyed by purpose; guarded by eng.mu
	sidesFound bool               // true once the side logs have been listed; guarded by eng.mu
	partitions []*runner          // the runners of all partitions but the first; guarded by eng.mu

	fetch, work context.Context // cancel r.fetch to stop receiving, and r.work to abort the tasks
	endFetch    context.CancelFunc
	stop        context.CancelFunc
	suspended   atomic.Bool // the subscription is paused: see suspend
	removed     bool        // the step is no longer in its flow
	created     time.Time
	// session lasts for one subscription to the backend: it ends when the runner stops fetching or must resubscribe. Both session and
	// endSession are set by r.subscribe.
	session    context.Context
	endSession atomic.Pointer[context.CancelCauseFunc]
	// Requests that are queued for the step wait under this context. It ends when r.work ends, or when the step is paused.
	queue    context.Context
	endQueue context.CancelCauseFunc

	sub      backend.Subscription // nil while not subscribed; used only by the run goroutine
	backoff  sleep.Backoff        // delays resubscribing after a failure
	due      time.Time            // when the first record of a side log is due
	alarm    *time.Timer          // wakes the runner at the due time
	resting  atomic.Bool          // true while the runner has no goroutine: see rests
	wakeFunc func()               // r.wake, cached to avoid allocations
	hurry    *sidelog.Hurry       // set only for unordered side logs
	early    bool                 // the current record was taken before it was due; used only by the method run

	slots          chan struct{} // the window: one slot per record in flight, and one for the pending fetch
	inFlight       atomic.Int64
	askingSince    atomic.Int64 // when the runner began to wait for a record, in Unix nanoseconds; 0 while it handles a record
	held           atomic.Int64 // bytes of the memory budget used by records in flight
	stuck          atomic.Int64
	waiting        atomic.Int64  // tasks that wait in memory
	warnedInMemory atomic.Bool   // true once a failure to write to a side log has been logged
	unstuck        chan struct{} // wakes the fetching goroutine
	err            atomic.Pointer[error]
	keyTasks       *keyTasks   // nil unless the channel is ordered
	order          *order      // nil unless events with a key can wait in a side log
	keyQueues      *keyQueues  // set only for an ordered side log
	mayBeDue       atomic.Bool // the ordered side log may have a due record
	broker         bool        // the channel belongs to a Broker
	inbox          bool        // source is an inbox, which a subsystem reads: see inbox.go
	starts         headStarts
	shares         shares
	tasks          sync.WaitGroup
}

// newRunner returns a runner for a channel's log. The window is the maximum number of records in flight. eng.mu must be held.
func (eng *Engine) newRunner(uid, log, namespace string, window int) *runner {
	r := &runner{
		eng: eng, uid: uid, log: log, source: log, namespace: namespace, created: time.Now(),
		slots:   make(chan struct{}, window),
		unstuck: make(chan struct{}, 1),
		backoff: sleep.Backoff{First: subscribePause, Max: maxSubscribePause},
	}
	// Shutdown cancels r.fetch first, and r.work later. Removing the subscription calls stop, which cancels both at once.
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

// all returns r and the runners of its side logs and other partitions. eng.mu must be held.
func (r *runner) all() []*runner {
	return append(slices.AppendSeq([]*runner{r}, maps.Values(r.sides)), r.partitions...)
}

// ordered reports whether r reads an ordered side log, in which events queue by key.
func (r *runner) ordered() bool { return r.order != nil && r.sideLog }

// run receives records, resubscribing after errors, until the runner is stopped or becomes idle.
func (r *runner) run() {
	for r.fetch.Err() == nil {
		err := r.contained(r.subscribe)
		if err == nil {
			if err = r.contained(r.receive); err == nil {
				return // the runner is idle; wake will start a new goroutine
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
			return // the runner is asleep; wake will start a new goroutine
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
		return r.fetch.Err() // do not subscribe: the runner was stopped, perhaps because its dead letter storage is full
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
	if !r.sideLog {
		r.asks()
	}
	if r.order != nil && !r.sideLog {
		o.Affinity = &r.order.affinity
		// Fetch ahead, so that a free slot need not wait for the backend. An ordered log has one reader, so no other process could
		// have used these records.
		o.Window += o.Window / 2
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

// reopen makes the runner resubscribe, so that its unacked records are redelivered.
func (r *runner) reopen() {
	if end := r.endSession.Load(); end != nil {
		(*end)(errReopen)
	}
	r.wake()
}

// close waits for the running tasks, and then closes the subscription.
func (r *runner) close() {
	if r.ordered() {
		r.reopen() // release the events that wait in memory, because the side log's next reader must see all of them
	} else if r.order != nil {
		r.order.closing()
	}
	r.endHeadStarts()
	if r.sub != nil {
		// Do this before waiting for the tasks, since a long call here would outlast the other process's wait for its record.
		_ = r.contained(r.giveBuffered) // it ends with an error once the buffer is empty
	}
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

// receive starts a task for each record until an error occurs. It returns nil when the runner becomes idle.
func (r *runner) receive() error {
	if r.ordered() {
		return r.order.read(r)
	}
	for r.asks(); !r.rests(); r.asks() {
		if err := r.admit(); err != nil {
			return err
		}
		rec, err := r.sub.Receive(r.session)
		if err == nil {
			r.askingSince.Store(0)
		}
		if err == nil && r.sideLog {
			err = r.awaitDue(rec)
		}
		if err != nil {
			<-r.slots
			return err // any record received stays unacked and will be redelivered
		}
		if r.starts.take(rec) || r.give(rec) {
			// A task, here or in another process, began delivering this event before it was stored, and now has the record. No new task is
			// needed, so free the slot.
			<-r.slots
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
		return err // rec stays unacked and will be redelivered
	}
	t := r.newTask(input{sub: r.sub, rec: rec, charged: n})
	t.queue.number, t.early = number, r.early
	r.take(t)
	r.early = false
	return nil
}

// sharePause is the poll interval of a subscription that has used up its share of the memory budget.
const sharePause = 10 * time.Millisecond

// charge acquires n bytes of the memory budget. A subscription that already uses more memory than is still free must wait, so that one
// hanging step cannot starve the others.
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
			// An ordered side log may always have one record in flight, even over budget. Otherwise later events with the same key
			// could take all the memory while they wait for this record, and deadlock.
			r.eng.Budget.Force(n)
			return nil
		}
		if !sleep.For(r.session, time.Millisecond) {
			return context.Cause(r.session)
		}
	}
	return nil
}

// holdsItsShare reports whether the subscription's records and running tasks have used up its share of the memory budget.
func (r *runner) holdsItsShare() bool {
	held := r.held.Load()
	return held > guaranteedShare && held+r.eng.Shares.heldBy(r.namespace, r.uid) > r.eng.Budget.Free()
}

// errNotDue means that the next record is due so far ahead that the runner should sleep without a goroutine.
var errNotDue = errors.New("not due yet")

// awaitDue blocks the runner until rec is due. That hardly delays later records, because the log is roughly sorted by due time.
func (r *runner) awaitDue(rec *backend.Delivery) error {
	due := flow.Due(&rec.Record)
	if IsPendingAnswer(&rec.Record) {
		due = r.eng.answerWrites.due(rec)
	}
	r.eng.overdue.Read(r.uid, rec)
	if last := rec.Stored.Add(r.maxWait + r.maxWait/4); r.maxWait > 0 && due.After(last) {
		due = last // cap the due time, so that one record cannot block the log for too long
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

// sleep marks the runner as idle, and sets a timer to wake it when the next record is due.
func (r *runner) sleep() {
	pause := time.Until(r.due)
	if r.alarm != nil {
		r.alarm.Stop() // the previous timer is still pending if the runner was woken early
	}
	alarm := time.AfterFunc(math.MaxInt64, r.wakeFunc)
	r.alarm = alarm
	r.resting.Store(true) // after this line, wake may start another goroutine that uses r's fields
	alarm.Reset(pause)
	if r.fetch.Err() != nil {
		// A stopped runner must be woken so that it can exit. That wake-up is lost if it came before r.resting was set, so send it again.
		r.wake()
	}
}

// rests tries to make the runner idle until wake() is called. That saves 8 KiB of goroutine stack for each of possibly thousands
// of idle subscriptions. If the result is true, the calling goroutine must exit, because another may already own the runner.
func (r *runner) rests() bool {
	s, ok := r.sub.(backend.Rester)
	session := r.session // copy it, because the runner's next goroutine may replace r.session
	if !ok || session.Err() != nil {
		return false
	}
	r.resting.Store(true)
	if !s.Rest(r.wakeFunc) && r.resting.CompareAndSwap(true, false) {
		return false
	}
	if session.Err() != nil {
		// The end of the session should wake the runner, but that wake-up is lost if it came before r.resting was set. Send it again.
		r.wake()
	}
	return true
}

// wake starts a goroutine for the runner if it is idle.
func (r *runner) wake() {
	if r.resting.CompareAndSwap(true, false) {
		go r.run()
	}
}

// isFull reports whether fetching is blocked, by a full window or by too many stuck tasks.
func (r *runner) isFull() bool { return len(r.slots) == cap(r.slots) || r.tooManyStuck() }

func (r *runner) tooManyStuck() bool { return r.stuck.Load() >= int64(max(1, cap(r.slots)/4)) }

// errWindowFull means that no window slot became free in time.
var errWindowFull = errors.New("the window is full")

// admit waits for a free in-flight slot, and takes it. It also waits while a quarter of the slots hold tasks that are stuck, for example on
// a failing backend or dead letter sink. New tasks would get stuck too.
func (r *runner) admit() error { return r.admitBefore(nil) }

// admitBefore is like admit, but returns errWindowFull if tick fires first.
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
		return // finish starts t after the earlier tasks with the same key
	}
	go t.run()
}

// finish releases a task's slot and memory, and starts the next task with the same key.
func (r *runner) finish(t *task) {
	r.countStuck(t, false)
	r.eng.Budget.Release(t.in.charged + t.sender.replies.Held())
	r.held.Add(-t.in.charged)
	r.inFlight.Add(-1)
	<-r.slots
	if r.keyTasks != nil && t.in.rec.Key != "" {
		t.queue.releaseKey()
	}
	r.tasks.Done()
}

// countStuck sets whether t is stuck, which means waiting indefinitely for a dead letter sink or for the backend.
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

// state sums up the state of all of the subscription's runners. eng.mu must be held.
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
