package engine

import (
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// enterKeyQueue keeps the event from overtaking earlier events with the same key. It returns ended=false if the event may be delivered now.
// Otherwise the task is over: the event was queued in the side log behind the earlier events, or was left for redelivery.
func (t *task) enterKeyQueue() (e flow.Ending, ended bool) {
	r := t.r
	switch {
	case r.session.Err() != nil:
		// An earlier event with the same key is being redelivered. Have this event redelivered too, to keep their order.
		return flow.GivenBack, true
	case !r.sideLog && (!r.order.usable() || r.eng.Sides.IsShut()):
		return 0, false
	case r.sideLog && r.isCancelled(t.in.head):
		return 0, false // a cancelled event reaches no step, so its order does not matter
	}
	for pauses := 1; ; pauses++ {
		l := r.order.await(r)
		if l == nil {
			return flow.GivenBack, true
		}
		if !r.sideLog && !r.order.findRedriven(r.session, l, t.in.received) {
			r.order.end()
			sleep.For(r.session, readPause)
			continue
		}
		if !r.sideLog && (t.letsQueueDrain(l) || !r.order.isSettled(r.session, l, t.in.rec.Key)) {
			r.order.end()
			sleep.For(r.session, keyPoll)
			pauses--
			continue
		}
		first, err := t.queue.enter(l)
		// A redriven event can arrive while an event with the same key from the main log is being delivered. Wait for that delivery.
		// Also wait for the key's unconfirmed writes: their old records must be acked before any event of the key finishes.
		for first && r.sideLog && (r.order.direct.has(t.in.rec.Key) || r.keyTasks.isRequeueing(t.in.rec.Key)) {
			if !sleep.For(r.session, keyPoll) {
				return flow.GivenBack, true
			}
		}
		if first {
			t.queue.term = l.term
			return 0, false
		}
		if errors.Is(err, sidelog.ErrBesideOlderRelease) && !r.sideLog {
			return 0, false // deliver now: the older release that shares this log ignores the key queues too
		}
		if err == nil {
			t.queue.requeued = r.sideLog
			return flow.SetAside, true
		}
		if t.queue.passed {
			return flow.GivenBack, true // many writes may have failed, and retrying them side by side would shuffle the key's events
		}
		r.countStuck(t, true)
		sleep.For(r.session, StuckPause(pauses, sideLogRetryInterval))
		r.countStuck(t, false)
	}
}

// letsQueueDrain reports whether a new event should wait in memory rather than join its key's queue in the side log. The queue of a busy
// key would never empty if every new event joined it.
func (t *task) letsQueueDrain(l *keyQueues) bool {
	queue, exists := l.of(t.in.rec.Key)
	side := t.r.order.side.Load()
	switch {
	case !exists:
		return false
	case side != nil && side.keyTasks.isRequeueing(t.in.rec.Key):
		return true // the event would land among older events
	case queue.due != 0 && queue.due != neverDue:
		return l.scanning.Load() && !t.in.holdsUp() // wait only for the scan, because the wait for a retry can be long
	}
	// If in-flight slots run short (holdsUp), the event normally goes to the side log after all. Avoid that while the queue is slow because
	// of scanning the side log, rather than because of the step. A scan rewrites the queued events, and each new event that lands between
	// them costs another scan. A busy key would fall further and further behind.
	unread := queue.due == 0 && side != nil && side.inFlight.Load() == 0
	return unread || queue.seeking != 0 || time.Now().UnixNano() < queue.closedUntil || !t.in.holdsUp()
}

// queueEntry is the component of a task that manages the event's entry in its key's queue.
type queueEntry struct {
	r   *runner
	in  *input
	out *writer

	number   uint64 // the event's sequence number, or 0 if it has none
	queued   bool   // this task has stored the event in the side log
	requeued bool   // the record was appended to the same side log again
	passed   bool   // see passKey

	term  uint64    // the leadership term in which the event's turn came
	locks []keyLock // the later steps at which the task holds its key
}

// isCancelled reports whether e, an event for r's subscription, belongs to a cancelled run.
func (r *runner) isCancelled(e *event.Event) bool {
	eng := r.eng
	s := eng.Tables.Current().Step(r.uid)
	return s != nil && eng.hooks.Cancellations.IsCancelled(s, e)
}

// enter appends the event to the side log if earlier events of its key are waiting. It calls order.end, so the caller must not.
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
		if window := cap(q.r.slots); q.r.keyTasks.queued(q.in.rec.Key) > window/2 && l.givesWay(q.in.rec.Key, q.number, window) {
			return rankBehind
		}
		return l.rankOf(q.in.rec.Key, q.number)
	}
	key, o := q.in.rec.Key, q.r.order
	if isAhead(&q.in.rec.Record) {
		q.number = l.put(key, l.nextAhead(), time.Time{})
		o.wake()
		return rankBehind
	}
	o.direct.enter(key, nil)
	if q.number = l.follow(key); q.number == 0 {
		return rankFirst
	}
	o.direct.leave(key)
	return rankBehind
}

// storeLast appends the event, unchanged, to the side log.
func (q *queueEntry) storeLast(l *keyQueues) error {
	v := q.r.eng.Tables.Hold()
	defer v.Release()
	s := v.Step(q.r.uid)
	if s == nil {
		return backend.ErrNotFound
	}
	if q.r.sideLog {
		l.moved.Add(1)
		if !l.requeueFailed.Load() {
			q.out.sent = q.passKey
			defer func() { q.out.sent = nil }()
		}
	}
	var extra []backend.Header
	if q.in.view().IsRedriven() {
		extra = append(extra, backend.Header{Name: redrivenHeader, Value: "1"})
	}
	err := q.storeInQueue(s, l, q.in.head, q.in.answer, q.in.progress, extra...)
	if q.r.sideLog {
		l.requeueFailed.Store(err != nil)
	} else if err != nil {
		l.remove(q.in.rec.Key, q.number)
	}
	return err
}

// storeFirst stores an event at the head of its key's queue, so that later events with that key wait for it.
func (q *queueEntry) storeFirst(s *flow.Step, e, answer *event.Event, p *flow.Progress) error {
	o := q.r.order
	l := o.beginFor(q.r)
	if l == nil {
		if q.r.sideLog {
			q.r.reopen() // resubscribe to release our unacked records, because the new leader must read the whole side log
		} else if q.r == q.in.r { // for a step whose log the event has skipped, see storeFirstAt
			o.yieldToLeader(q.r.session)
		}
		return ErrNotOurs
	}
	defer o.end()
	q.number = l.put(q.in.rec.Key, q.number, p.Tried.NotBefore)
	err := q.storeInQueue(s, l, e, answer, p)
	switch {
	case err == nil && q.r.isCancelled(e): // rescan, because the scan for cancelled events may have missed this record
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

func (q *queueEntry) storeInQueue(s *flow.Step, l *keyQueues, e, answer *event.Event, p *flow.Progress, extra ...backend.Header) error {
	err := q.out.storeInSideLog(s, q.r.order.purpose, e, answer, p, append(extra, l.header(q.number))...)
	l.used.Store(true)
	if err == nil && !q.r.sideLog {
		// A slow backend delays heartbeats too. If we gave up now, the event could be queued again under another number, and run twice.
		q.r.order.awaitTerm(q.r.fetch)
	}
	if err == nil && !q.r.order.holds(l) {
		// This process lost the leadership, and the new leader may not have seen the record just written. Fail, so that the original
		// record stays unacked and is redelivered.
		return ErrNotOurs
	}
	q.queued = err == nil
	return err
}

// leaveQueue updates the key's queue after the task has ended with e.
func (q *queueEntry) leaveQueue(e flow.Ending) {
	r, key := q.r, q.in.rec.Key
	if !r.sideLog {
		r.order.direct.leave(key)
	}
	switch {
	case key == "":
	case e == flow.GivenBack:
		if r.sideLog {
			r.keyQueues.retry(key, q.number)
		}
		r.reopen()
	case r.sideLog && !q.queued:
		r.keyQueues.done.Add(1)
		r.keyQueues.side.acked(q.in.rec)
		r.keyQueues.remove(key, q.number)
	}
}
