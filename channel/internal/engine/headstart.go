package engine

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/payload"
)

// Where the store syncs each write, that takes longer than several steps do. A chain may have a head
// start there: it begins while its record is being written.
//
//	Publish --+--> store --- written: 202 ---> the record is received
//	          |                                        v
//	          '--> task: calls steps ----------> waits for it, and goes on as the record's task
//
// Until it has the record, the task only calls steps, each once. All else waits: further attempts,
// answers that are to be stored or leave for an address outside, dead letters. If the process dies
// meanwhile, or the task has ended, the record comes as any other one, and its steps run again. If it
// could not be stored, steps have run although the sender hears 503, and sends again.
//
// Large data is written before its record, and the task reads a local copy meanwhile. It begins when all data has come: the
// Idempotency-Key is made of its hash.
//
// Another process may receive the record. It gives it to the process whose task waits, which settles it:
//
//	process A: task ---------------- waits for the record ---> goes on as the record's task
//	process B: receives the record --- gives it to A --^

// lastRecords is how long a subscription that is closed waits for the records of head starts.
const lastRecords = time.Second

// recordLost is how long a task waits for its record at the end of its chain. Another process may have
// kept it, if the way between the two was cut: then the steps have run twice.
const recordLost = 30 * time.Second

// headStartHeader has the id by which a waiting task recognizes its record, and the address of the
// task's process: see backend.Giver.
const (
	headStartHeader = "sidestep-head-start"
	headStartAt     = "@"
)

// headStarts are the tasks of a runner that wait for their records.
type headStarts struct {
	mu      sync.Mutex
	sub     backend.Subscription  // that will receive them; nil: there is none just now
	closed  chan struct{}         // is closed with sub
	waiting map[string]*headStart // by the value of headStartHeader
	n       atomic.Int64          // len(waiting), to be read without the lock
}

// headStart stands in for a task's record until that is received.
type headStart struct {
	id       string
	received chan *backend.Delivery // capacity 1
	refused  chan struct{}          // closed if the record was not stored, or nobody knows
	closed   <-chan struct{}        // with the subscription
	written  atomic.Bool            // the event's payload, if it has any, is no longer being stored
}

func (h *headStarts) open(sub backend.Subscription) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sub, h.closed = sub, make(chan struct{})
}

// endHeadStarts begins no more tasks, and gives the running tasks a moment to get their records:
// their steps need not run again then.
func (r *runner) endHeadStarts() {
	h := &r.starts
	h.mu.Lock()
	open := h.sub != nil
	h.sub = nil
	h.mu.Unlock()
	if !open {
		return
	}
	ctx, cancel := context.WithTimeout(r.work, lastRecords)
	defer cancel()
	for h.n.Load() > 0 {
		rec, err := r.sub.Receive(ctx)
		if err != nil {
			break
		}
		h.take(rec) // any other record is not acked, and comes back
	}
	close(h.closed)
}

// take hands a record to the task that waits for it, if there is one.
func (h *headStarts) take(rec *backend.Delivery) bool {
	if h.n.Load() == 0 {
		return false
	}
	id := flow.HeaderValue(&rec.Record, headStartHeader)
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.waiting[id]
	if s == nil {
		return false
	}
	h.remove(s)
	s.received <- rec
	return true
}

// remove is called with h.mu held.
func (h *headStarts) remove(s *headStart) {
	delete(h.waiting, s.id)
	h.n.Add(-1)
}

// leave ends the waiting of one task. It returns the record if that has come in the same moment.
func (h *headStarts) leave(s *headStart) *backend.Delivery {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.waiting[s.id] == s {
		h.remove(s)
		return nil
	}
	return <-s.received
}

// headStart begins the chain of e, which is about to be stored as r in channel c. It returns nil if the
// chain is to wait for that.
func (eng *Engine) headStart(c *flow.Channel, e *event.Event, r *backend.Record) *headStart {
	if e.Payload != nil && !payload.Begun(e.Payload) {
		return nil
	}
	if runner := eng.earlyRunner(c, e, e.Payload != nil); runner != nil {
		return runner.headStart(r, e.Payload)
	}
	return nil
}

// BeginsEarly reports whether the chain of e, whose data is large, would have a head start in c just now.
func (eng *Engine) BeginsEarly(c *flow.Channel, e *event.Event) bool {
	if eng.HeadStart == nil || c.Broker || c.Deduplicates() {
		return false
	}
	r := eng.earlyRunner(c, e, true)
	if r == nil {
		return false
	}
	r.starts.mu.Lock()
	defer r.starts.mu.Unlock()
	return r.headStartAddress() != ""
}

// earlyRunner returns the runner that may give e a head start in c, or nil.
func (eng *Engine) earlyRunner(c *flow.Channel, e *event.Event, large bool) *runner {
	if !eng.HeadStart(c.LogName()) || len(c.Subscriptions) != 1 || c.Trigger != nil || UntilDue(e) > 0 || e.Get(letters.ReplayAttribute) != "" {
		return nil
	}
	eng.mu.Lock()
	s, runner := eng.Tables.Current().Step(c.Subscriptions[0].UID), eng.runners[c.Subscriptions[0].UID]
	eng.mu.Unlock()
	if s == nil || runner == nil || !s.Can(flow.BeginEarly) {
		return nil
	}
	if s.Channel.Partitions > 1 {
		return nil // the runner of another partition may get the record
	}
	if large && (!s.Can(flow.TakeFromMemory) || c.CarriesData()) {
		return nil // a link needs the store
	}
	return runner
}

// headStartAddress returns the address to which records are given, or "" if no task may begin early. That is also when half of
// the window is in use: records already in the log come first. It is called with r.starts.mu held.
func (r *runner) headStartAddress() string {
	if g, ok := r.starts.sub.(backend.Giver); ok && len(r.slots) < cap(r.slots)/2 {
		return g.Address()
	}
	return ""
}

// headStart starts a task for rec, if there is room. data is the record's payload, or nil.
func (r *runner) headStart(rec *backend.Record, data event.Payload) *headStart {
	n := int64(rec.Size() + recordOverhead)
	h := &r.starts
	h.mu.Lock()
	defer h.mu.Unlock()
	address := r.headStartAddress()
	if address == "" || !r.eng.Budget.TryAcquire(n) {
		return nil
	}
	select {
	case r.slots <- struct{}{}:
	default:
		r.eng.Budget.Release(n)
		return nil
	}
	s := &headStart{
		id: r.eng.Nonces.Next() + headStartAt + address, received: make(chan *backend.Delivery, 1), refused: make(chan struct{}), closed: h.closed,
	}
	s.written.Store(data == nil)
	if h.waiting == nil {
		h.waiting = make(map[string]*headStart)
	}
	h.waiting[s.id] = s
	h.n.Add(1)
	rec.Header = append(rec.Header, backend.Header{Name: headStartHeader, Value: s.id})
	// The sender's buffers are used again once it has its answer.
	own := backend.Record{Key: rec.Key, Header: slices.Clone(rec.Header), Data: bytes.Clone(rec.Data)}
	t := r.newTask(input{sub: h.sub, rec: &backend.Delivery{Record: own}, ahead: s, charged: n})
	t.sender.local.Adopt(data)
	r.take(t)
	return s
}

// hasRecord waits until the task has its record. It returns false if the record will not come to
// this task, which then ends as GivenBack.
func (in *input) hasRecord() bool {
	rec := in.ahead.record(in.r)
	in.ahead, in.rec = nil, cmp.Or(rec, in.rec)
	return rec != nil
}

// record waits for the record; nil: it will not come.
func (s *headStart) record(r *runner) *backend.Delivery {
	select {
	case rec := <-s.received: // as nearly always: steps take longer than the store
		return rec
	default:
	}
	lost := time.NewTimer(recordLost)
	defer lost.Stop()
	for written := s.written.Load(); ; {
		select {
		case rec := <-s.received:
			return rec
		case <-s.refused:
		case <-s.closed:
		case <-lost.C:
			if r.isFull() || !written { // it may be next in line, or have waited for its payload
				written = s.written.Load()
				lost.Reset(recordLost)
				continue
			}
		}
		return r.starts.leave(s)
	}
}

// give gives a record to the process that has begun with its event, if it is another one, and reports
// whether it did. A redelivered record is not given: that process has gone, or did not want it.
func (r *runner) give(rec *backend.Delivery) bool {
	if rec.Redelivered {
		return false
	}
	_, address, _ := strings.Cut(flow.HeaderValue(&rec.Record, headStartHeader), headStartAt)
	if address == "" {
		return false
	}
	g, ok := r.sub.(backend.Giver)
	return ok && g.Address() != address && g.Give(rec, address)
}

// endHeadStart ends a task that may have no record yet.
func (in *input) endHeadStart(e flow.Ending) flow.Ending {
	switch {
	case in.ahead == nil:
	case e == flow.GivenBack:
		in.r.starts.leave(in.ahead)
	case !in.hasRecord():
		return flow.GivenBack
	}
	return e
}

// mayGoAhead reports whether the task may go on from s without its record.
func (at *LegState) mayGoAhead(s *flow.Step) bool {
	return at.Leg == flow.ToStep && at.Tried.None() && s.Can(flow.RunUnrecorded)
}
