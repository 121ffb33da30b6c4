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

// Writing an event's record to disk can take longer than calling several steps. A "head start" hides that latency: a task begins to call
// the steps while the record is still being written.
//
//	Publish --+--> write the record, respond with 202 --> the broker delivers the record
//	          |                                               v
//	          '--> a task calls the steps --------------> the task waits for the record, and then continues normally
//
// A task that starts early is restricted until the broker delivers its record: it makes only the first attempt at each step. Retries, dead
// letters, and answers that must be stored or sent outside all wait for the record.
//
// If the process dies or the task ends first, the record is delivered normally and its steps run again. If the write fails, the sender gets
// a 503 and resends the event, although some steps have already run.
//
// A large payload is written before its record, and meanwhile the task reads a local copy. The task starts only when all data has
// arrived, because the Idempotency-Key depends on the data's hash.
//
// If another process receives the record, that process hands it over to the process with the waiting task. The task then acks the
// record:
//
//	process A: the task calls the steps ----------> it waits for the record --> it finishes, and acks the record
//	process B: receives the record, and forwards it to A --^

// lastRecords is how long a closing subscription keeps receiving, so that tasks begun before their records were stored can get them.
const lastRecords = time.Second

// recordTimeout is how long a task that began before its record was stored waits for that record. After a network partition the record may
// never arrive, because another process has kept it. The steps then run twice.
const recordTimeout = 30 * time.Second

// headStartHeader marks a record whose delivery began before it was stored. Its value is "id@address": the id of the delivering task, and
// the address of its process. Whoever receives the record forwards it there, so that the task can ack it.
const (
	headStartHeader = "sidestep-head-start"
	headStartAt     = "@"
)

// headStarts tracks a runner's tasks that started early and are still waiting for their records.
type headStarts struct {
	mu      sync.Mutex
	sub     backend.Subscription  // the subscription that will receive the records; nil while closed
	closed  chan struct{}         // closed when sub is closed
	waiting map[string]*headStart // keyed by the value of headStartHeader
	n       atomic.Int64          // len(waiting), to be read without the lock
}

// headStart lets a task that began before its record was stored wait for that record.
type headStart struct {
	id       string
	received chan *backend.Delivery // capacity 1
	refused  chan struct{}          // closed if storing the record returned an error
	closed   <-chan struct{}        // closed when the subscription is closed
	written  atomic.Bool            // true once the write of the event's payload has ended, or if there is no payload
}

func (h *headStarts) open(sub backend.Subscription) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sub, h.closed = sub, make(chan struct{})
}

// endHeadStarts is called when the runner unsubscribes. Until it subscribes again, no delivery may begin before its record is stored.
// Deliveries that already did so need their records in order to ack them, so it keeps receiving for a moment. A redelivery would repeat
// their steps.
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
		if !h.take(rec) {
			r.give(rec) // a record that no task waits for, here or elsewhere, stays unacked and is redelivered
		}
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

// remove unregisters s. h.mu must be held.
func (h *headStarts) remove(s *headStart) {
	delete(h.waiting, s.id)
	h.n.Add(-1)
}

// leave is called when a task that started early gives up waiting for its record. It returns the record if it has just arrived, or nil.
func (h *headStarts) leave(s *headStart) *backend.Delivery {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.waiting[s.id] == s {
		h.remove(s)
		return nil
	}
	return <-s.received
}

// headStart starts delivering e before it is stored as record r in channel c. It returns nil if e must be stored first.
func (eng *Engine) headStart(c *flow.Channel, e *event.Event, r *backend.Record) *headStart {
	if e.Payload != nil && !payload.Begun(e.Payload) {
		return nil
	}
	if runner := eng.earlyRunner(c, e, e.Payload != nil); runner != nil {
		return runner.headStart(r, e.Payload)
	}
	return nil
}

// BeginsEarly reports whether the first step of c could currently receive the large event e while e is still being stored.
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

// earlyRunner returns the runner that may start delivering e before e is stored in c, or nil if e must be stored first.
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
		return nil // store e first, because its record may go to another partition's runner
	}
	if large && (!s.Can(flow.TakeFromMemory) || c.CarriesData()) {
		return nil // the step needs a payload URL, so the data must be stored first
	}
	return runner
}

// headStartAddress returns the address at which other processes can forward records to this runner. A task that begins before its record is
// stored needs that, because any process may receive the record. It returns "" if no task may begin early now, for example because half of
// the in-flight slots are taken: the rest are kept for stored records. r.starts.mu must be held.
func (r *runner) headStartAddress() string {
	if g, ok := r.starts.sub.(backend.Giver); ok && len(r.slots) < cap(r.slots)/2 {
		return g.Address()
	}
	return ""
}

// headStart starts a task for rec before rec is stored, if an in-flight slot and memory are free. data is rec's payload, or nil.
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
	// Copy the record, because the request's buffers are reused once the response is sent.
	own := backend.Record{Key: rec.Key, Header: slices.Clone(rec.Header), Data: bytes.Clone(rec.Data)}
	t := r.newTask(input{sub: h.sub, rec: &backend.Delivery{Record: own}, ahead: s, charged: n})
	t.sender.local.Adopt(data)
	r.take(t)
	return s
}

// hasRecord blocks until a task that started early receives its record. If it returns false, the task must end without an ack.
func (in *input) hasRecord() bool {
	rec := in.ahead.record(in.r)
	in.ahead, in.rec = nil, cmp.Or(rec, in.rec)
	return rec != nil
}

// record blocks until the broker delivers the record of a task that started early. It returns nil if the record will not arrive.
func (s *headStart) record(r *runner) *backend.Delivery {
	select {
	case rec := <-s.received: // the usual case: the write finished before the steps did
		return rec
	default:
	}
	lost := time.NewTimer(recordTimeout)
	defer lost.Stop()
	for written := s.written.Load(); ; {
		select {
		case rec := <-s.received:
			return rec
		case <-s.refused:
		case <-s.closed:
		case <-lost.C:
			if r.isFull() || !written { // keep waiting: a full window or a slow payload write may have delayed the record
				written = s.written.Load()
				lost.Reset(recordTimeout)
				continue
			}
		}
		return r.starts.leave(s)
	}
}

// give forwards rec to the process that began delivering its event before it was stored, and reports whether it did so. A redelivered
// record is never forwarded, because that process has evidently died or declined it.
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

// giveBuffered forwards the records that arrived after the runner stopped receiving, and those still on their way. Closing the subscription
// would have them redelivered, and a redelivered record is not forwarded, so its steps would run twice.
func (r *runner) giveBuffered() error {
	if g, ok := r.sub.(backend.Giver); !ok || r.eng.HeadStart == nil || r.sideLog || r.fetch.Err() == nil || g.Address() == "" {
		return nil
	}
	if p, ok := r.sub.(backend.Prefetcher); ok {
		p.StopPrefetching(r.work)
	}
	for range cap(r.slots) {
		rec, err := r.sub.Receive(r.fetch) // does not wait, as the context has ended
		if err != nil {
			return err
		}
		r.give(rec)
	}
	return nil
}

// endHeadStart is called when a task ends. If the task began before its record was stored, it waits for the record, which the task must
// ack. It returns the given Ending, or GivenBack (do not ack) if the record never arrives.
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

// mayGoAhead reports whether the task may continue before its record is stored. Only a step's first attempt may run that early.
func (at *LegState) mayGoAhead(s *flow.Step) bool {
	return at.Leg == flow.ToStep && at.Tried.None() && s.Can(flow.RunUnrecorded)
}
