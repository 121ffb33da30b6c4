package natsbackend

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// order is the state machine of a member of an ordered log. The member waits for the group's lease, and then delivers the records
// that earlier leaders left unacked before any newer ones.
//
//	waiting --lease--> recovering --all unacked records arrived--> delivering
//	   ^                   ^                                         |   |
//	   |                   +---- a delivery went missing ------------+   |
//	   +----------------------- lease lost or handed over ---------------+
//
// Only one member of a group holds the lease at a time. The lease outlasts AckWait, so by the time a dead leader's lease expires,
// all its unacked records are due for redelivery.
type order struct {
	m     *member
	lease *lease
	phase atomic.Int32
	until atomic.Int64 // earliest time that the lease may expire, in Unix nanoseconds
	term  atomic.Uint64
	// last is the consumer sequence of the last delivery. A gap means that a delivery was lost. Guarded by member.mu.
	last uint64
	// counted is recovery's latest tally of the group's unacked records: how many we have, and how many are missing. Guarded by member.mu.
	counted recordCount
	// changes counts deliveries and suspected losses. A new leader reads it before and after asking the broker how many records are
	// unacked. If it has changed, the answer may be out of date.
	changes atomic.Uint64
	wakeup  chan struct{}
	share   share
	acks    orderedAcks

	handover handover

	ctx  context.Context // canceled when the member ends
	stop context.CancelFunc
	done chan struct{}
}

// recordCount is a new leader's progress in collecting the records that earlier leaders left unacked.
type recordCount struct {
	upTo          uint64 // the last stream sequence that was counted
	held, missing int    // how many records have arrived, and how many have not
}

const (
	waiting int32 = iota
	recovering
	delivering
	yielding // waiting for outstanding acks before handing over the lease; see spread.go
)

// leaseSlack is a safety margin on a lease's lifetime, for the delay between checking the lease and acting on it.
const leaseSlack = 2 * time.Second

// recoverPull is the expiry of a pull request during recovery.
const recoverPull = time.Second

func newOrder(m *member, group string) *order {
	o := &order{
		m:      m,
		lease:  m.b.newLeaderLease(m.consumer),
		wakeup: make(chan struct{}, 1),
		done:   make(chan struct{}),
		share:  m.b.spreads.join(m.b, m.entry.Name, group),
	}
	o.ctx, o.stop = context.WithCancel(m.b.ctx)
	// Identify the lease holder by its inbox, which is unique even among subscribers that share a connection.
	o.lease.holder = []byte(m.inbox)
	return o
}

func (o *order) leads() bool { return time.Now().UnixNano() < o.until.Load() }

// Term implements backend.Leader. The term changes only when the subscriber acquires the lease again after stepping down.
func (m *member) Term() (term uint64, known bool) {
	if m.order == nil || !m.order.leads() {
		return 0, true
	}
	return m.order.term.Load(), true
}

// mayDeliver reports whether this member holds the lease and has finished recovery, so that its records are in log order.
func (o *order) mayDeliver() bool { return o.phase.Load() == delivering && o.leads() }

// arrived is called for each record from the broker. It returns false if we are not the group's leader, or are handing over, and so must
// not keep the record. If an earlier record was lost on the way, it pauses Receive until that record is redelivered. m.mu must be held.
func (o *order) arrived(meta metadata) bool {
	if p := o.phase.Load(); p == waiting || p == yielding {
		return false
	}
	if o.phase.Load() == delivering && meta.delivery != o.last+1 {
		o.doubt()
	}
	o.m.forgetReusedAcks(&meta)
	o.last = meta.delivery
	o.changes.Add(1)
	return true
}

// doubt starts recovery because a record may have been lost on its way from the broker. Receive then returns nothing until that
// record has been redelivered. m.mu must be held.
func (o *order) doubt() {
	o.changes.Add(1)
	if o.phase.CompareAndSwap(delivering, recovering) {
		o.nudge()
	}
}

// nudge wakes the goroutine that executes order.run.
func (o *order) nudge() {
	select {
	case o.wakeup <- struct{}{}:
	default:
	}
}

// run drives the state machine (wait for the lease, recover unacked records, deliver) until the subscription ends.
func (o *order) run() {
	defer close(o.done)
	defer o.share.leave()
	defer o.giveUp()
	poll := min(500*time.Millisecond, o.m.b.config.AckWait/4)
	for o.ctx.Err() == nil {
		if o.phase.Load() == waiting && o.leavesToOther() {
			sleep.For(o.ctx, poll)
			continue
		}
		if !o.renew() {
			o.askForLease()
			sleep.For(o.ctx, poll)
			continue
		}
		if o.phase.Load() != delivering && o.m.hasJoined() && !o.recover() {
			sleep.For(o.ctx, poll)
			continue
		}
		if o.mayYield() && o.yield() {
			continue
		}
		t := time.NewTimer(o.lease.ttl / 4)
		select {
		case <-t.C:
		case <-o.wakeup:
		case <-o.ctx.Done():
		}
		t.Stop()
	}
}

// renew acquires or renews the lease, and reports whether it succeeded.
func (o *order) renew() bool {
	switch err := o.lease.acquire(o.ctx); {
	case err == nil:
		if o.phase.Load() == waiting {
			o.term.Store(backend.NewTerm())
		}
		o.until.Store(o.lease.until.Add(-leaseSlack / 2).UnixNano())
		o.phase.CompareAndSwap(waiting, recovering)
		// Wake any Receive that blocked because the lease was about to expire.
		o.m.mu.Lock()
		if len(o.m.ready) > 0 {
			o.m.wake()
		}
		o.m.mu.Unlock()
		return true
	case errors.Is(err, errConflict), !o.leads():
		o.stepDown()
	}
	return false
}

// stepDown stops leading and nacks the buffered records. The caller of Receive may still ack the records that it already has.
func (o *order) stepDown() {
	if o.phase.Swap(waiting) == waiting {
		return
	}
	o.until.Store(0)
	m := o.m
	m.mu.Lock()
	defer m.mu.Unlock()
	m.returnReady()
	for _, h := range m.held {
		h.lost = true
	}
	m.forget()
	m.b.rejoin(m) // make the broker drop the open pull requests too
}

// giveUp releases the lease. The member must already have acked or nacked its records.
func (o *order) giveUp() {
	o.phase.Store(waiting)
	o.until.Store(0)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	// The broker must see our nacks before we release the lease. It does, because both use the same connection.
	o.lease.release(ctx)
}

// recover runs when this subscriber becomes an ordered log's leader. It collects all of the group's unacked records first, so that it can
// deliver them in order.
func (o *order) recover() bool {
	search := deletedSearch{m: o.m, since: time.Now()}
	for n := 0; o.ctx.Err() == nil && o.phase.Load() == recovering; n++ {
		if n > 0 && !o.renew() {
			return false
		}
		changes := o.changes.Load()
		i, err := o.m.b.groupInfo(o.ctx, &o.m.entry, o.m.consumer, o.m.group)
		if err != nil {
			if errors.Is(err, backend.ErrNotFound) {
				o.m.end(err)
			}
			return false
		}
		missing := o.countMissing(i.NumAckPending, i.Delivered)
		if missing == 0 {
			// We have all the unacked records that the broker knows of. But NATS can forget that a record is unacked (see skipped.go). A
			// side log stores only unacked records, so there we can find the forgotten ones by reading the stream.
			if o.m.deletions != nil && o.m.adopt(o.ctx, i, i.Delivered.Stream, func() bool { return !o.lease.isHalfOver() || o.renew() }) != nil {
				return false
			}
			if o.complete(i.Delivered, changes) {
				return true
			}
			missing = 1
		}
		// An old server may be waiting for the ack of a record that no longer exists, so look for such records and ack them. Do this only
		// where necessary: a failed read looks the same as a deleted record, so we could ack a record that still exists.
		if isBefore(o.m.b.nc.ConnectedServerVersion(), 2, 15, 0) {
			search.advance(o.ctx, i)
		}
		if n > 1 {
			// Earlier fetches did not bring all unacked records. The broker redelivers them only when their acks time out, so wait a
			// little.
			sleep.For(o.ctx, o.m.b.config.AckWait/8)
		}
		o.fetch(missing)
	}
	return false
}

// countMissing returns how many of the group's unacked records a new leader has yet to receive. The arguments come from the consumer's
// info: NumAckPending and Delivered.
func (o *order) countMissing(pending int, last jetstream.SequenceInfo) int {
	m := o.m
	m.mu.Lock()
	defer m.mu.Unlock()
	before, held := o.counted, m.holds(last.Stream)
	found := m.holds(before.upTo) - before.held
	// The previous leader's acks can arrive late, after the broker has redelivered those records to us. We would still count our copies as
	// unacked, and stop collecting too early. We can tell that late acks came in if the number of missing records fell by more than we
	// received. In that case nack the whole buffer: the broker redelivers only the records that are really unacked.
	if before.missing > 0 && pending-held < before.missing-found && slices.ContainsFunc(m.ready, func(h *holding) bool { return h.meta.delivered > 1 }) {
		m.returnReady()
		held = m.holds(last.Stream)
	}
	o.counted = recordCount{last.Stream, held, pending - held}
	return max(0, pending-held)
}

// complete sorts the unacked records that a new leader has collected, and starts delivering them. Call it once the broker's count of
// unacked records matches ours.
//
// It returns false if that count may already be out of date. To let it check, pass the value of o.changes from before you asked the broker.
func (o *order) complete(last jetstream.SequenceInfo, changes uint64) bool {
	m := o.m
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.pulls.open) > 0 || o.changes.Load() != changes {
		return false // keep recovering: a record may be in flight, or may have been lost since the broker counted
	}
	slices.SortFunc(m.ready, func(a, b *holding) int {
		if a.meta.sequence < b.meta.sequence {
			return -1
		}
		return 1
	})
	o.last = last.Consumer
	o.phase.CompareAndSwap(recovering, delivering)
	m.wake()
	m.ask()
	return true
}

// holds counts our unacked records up to the given sequence, for comparison with the broker's count. It skips records that we received
// before losing the lease, because another subscriber may have them now. It also skips records that we are deleting, because the broker may
// no longer count them. The caller must hold m.mu.
func (m *member) holds(last uint64) int {
	n := 0
	for sequence, h := range m.held {
		if !h.lost && !h.undeleted && sequence <= last {
			n++
		}
	}
	return n
}

// fetch requests n records and waits until they arrive or the request expires. The broker sends redeliveries first. Any newer
// records stay buffered until recovery ends.
func (o *order) fetch(n int) {
	m := o.m
	if !o.request(n) {
		sleep.For(o.ctx, pullPause)
		return
	}
	t := time.NewTimer(recoverPull + recoverPull/2)
	defer t.Stop()
	for {
		select {
		case <-o.wakeup:
		case <-t.C:
			m.mu.Lock()
			m.forget()
			m.b.rejoin(m) // switch to a new inbox, to ignore late responses to the expired request
			m.mu.Unlock()
		case <-o.ctx.Done():
			return
		}
		m.mu.Lock()
		open := len(m.pulls.open) > 0
		m.mu.Unlock()
		if !open {
			return
		}
	}
}

// request sends a pull request for n records, unless one is already open. It returns false if sending fails.
func (o *order) request(n int) bool {
	m := o.m
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.pulls.open) > 0 {
		return true
	}
	m.pulls.last++
	p := pull{id: m.pulls.last, batch: n, left: n, alive: time.Now()}
	if !m.request(p.id, n, 0, recoverPull, 0) {
		return false
	}
	m.pulls.open, m.pulls.asked = append(m.pulls.open, p), n
	return true
}
