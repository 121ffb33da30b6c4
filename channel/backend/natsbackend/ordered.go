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

// order makes a member of an ordered log wait for its turn, and deliver other members' unacked
// records before anything newer.
//
//	waiting --lease--> recovering --all unacked records arrived--> delivering
//	   ^                   ^                                         |   |
//	   |                   +---- a delivery went missing ------------+   |
//	   +------------------------- lease lost, or yielded ----------------+
//
// One member of a group at a time has the lease. When it dies, the broker
// forgets the lease only after AckWait, so that by then all it held has come
// back to the group.
type order struct {
	m     *member
	lease *lease
	phase atomic.Int32
	until atomic.Int64 // unix nanoseconds: when the lease may end
	term  atomic.Uint64
	// last is the number of the last delivery: a gap means that one was sent
	// and did not arrive. Guarded by member.mu.
	last uint64
	// counted is the last count of a recovery that is not complete. Guarded by member.mu.
	counted recordCount
	// changes counts deliveries and doubts. Each outdates what the broker has said about its unacked records.
	changes atomic.Uint64
	wakeup  chan struct{}
	share   share

	ctx  context.Context // ends with the member
	stop context.CancelFunc
	done chan struct{}
}

// recordCount says how many of the unacked records up to a sequence a member holds, and how many it lacks.
type recordCount struct {
	upTo          uint64
	held, missing int
}

const (
	waiting int32 = iota
	recovering
	delivering
	yielding // received records are being settled; then another member leads: see share
)

// leaseSlack covers the time between a holder's check of the lease and the action that relies on it.
const leaseSlack = 2 * time.Second

// recoverPull is how long a request waits while a member recovers.
const recoverPull = time.Second

func newOrder(m *member, group string) *order {
	o := &order{
		m:      m,
		lease:  m.b.newLease(m.consumer, m.b.config.AckWait+leaseSlack),
		wakeup: make(chan struct{}, 1),
		done:   make(chan struct{}),
		share:  m.b.spreads.join(m.b, m.entry.Name, group),
	}
	o.ctx, o.stop = context.WithCancel(m.b.ctx)
	// Two members of one connection are two holders.
	o.lease.holder = []byte(m.inbox)
	return o
}

func (o *order) leads() bool { return time.Now().UnixNano() < o.until.Load() }

// Term implements backend.Leader. A member that has lost the lease must step down before it gets a
// new lease and a new term.
func (m *member) Term() (term uint64, known bool) {
	if m.order == nil || !m.order.leads() {
		return 0, true
	}
	return m.order.term.Load(), true
}

// mayDeliver reports whether this member alone delivers, with its ready and requested records in log order.
func (o *order) mayDeliver() bool { return o.phase.Load() == delivering && o.leads() }

// arrived checks a delivery, and reports whether it is wanted. With m.mu held.
func (o *order) arrived(meta metadata) bool {
	if p := o.phase.Load(); p == waiting || p == yielding {
		return false
	}
	if o.phase.Load() == delivering && meta.delivery != o.last+1 {
		o.doubt()
	}
	o.last = meta.delivery
	o.changes.Add(1)
	return true
}

// doubt starts recovery, because a delivery may have been lost. Ready records wait until it has
// come again. With m.mu held.
func (o *order) doubt() {
	o.changes.Add(1)
	if o.phase.CompareAndSwap(delivering, recovering) {
		o.nudge()
	}
}

// nudge wakes run.
func (o *order) nudge() {
	select {
	case o.wakeup <- struct{}{}:
	default:
	}
}

// run leads the member through its phases until it ends.
func (o *order) run() {
	defer close(o.done)
	defer o.share.leave()
	defer o.giveUp()
	poll := min(500*time.Millisecond, o.m.b.config.AckWait/4)
	for o.ctx.Err() == nil {
		if o.phase.Load() == waiting && o.share.leavesToOther() {
			sleep.For(o.ctx, poll)
			continue
		}
		if !o.renew() {
			sleep.For(o.ctx, poll)
			continue
		}
		if o.phase.Load() != delivering && !o.recover() {
			sleep.For(o.ctx, poll)
			continue
		}
		if o.share.mayYield() && o.yield() {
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

// renew gets or keeps the lease.
func (o *order) renew() bool {
	switch err := o.lease.acquire(o.ctx); {
	case err == nil:
		if o.phase.Load() == waiting {
			o.term.Store(backend.NewTerm())
		}
		o.until.Store(o.lease.until.Add(-leaseSlack / 2).UnixNano())
		o.phase.CompareAndSwap(waiting, recovering)
		// A Receive that came when the lease was nearly over waits, though
		// there may be records.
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

// stepDown gives back the records that were not received yet. Received records stay with the
// caller, which may still ack them.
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
	m.b.rejoin(m) // so that the broker forgets as well
}

// giveUp releases the lease after the member has ended and given back its records.
func (o *order) giveUp() {
	o.phase.Store(waiting)
	o.until.Store(0)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	// The broker reads a connection's messages in order, so the records given back are in the group
	// before another member gets the lease.
	o.lease.release(ctx)
}

// recover fetches until this member holds all of the group's unacked records, and then delivers
// them in log order.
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
		missing := o.complete(i.NumAckPending, i.Delivered, changes)
		if missing == 0 {
			return true
		}
		search.advance(o.ctx, i)
		if n > 1 {
			// The missing records have yet to come back; until then the broker would send newer records.
			sleep.For(o.ctx, o.m.b.config.AckWait/8)
		}
		o.fetch(missing)
	}
	return false
}

// complete starts deliveries if the member holds all unacked records, and otherwise returns how
// many it lacks. pending is the number of unacked records up to last, as the broker was asked at that count of changes.
func (o *order) complete(pending int, last jetstream.SequenceInfo, changes uint64) int {
	m := o.m
	m.mu.Lock()
	defer m.mu.Unlock()
	before, held := o.counted, m.holds(last.Stream)
	found := m.holds(before.upTo) - before.held
	// If fewer records are missing than the arrivals explain, a former leader has acked some. We may hold just those, and they
	// would stand in for records that we lack. So we give all back: only the unacked ones come again.
	if before.missing > 0 && pending-held < before.missing-found && slices.ContainsFunc(m.ready, func(h *holding) bool { return h.meta.delivered > 1 }) {
		m.returnReady()
		held = m.holds(last.Stream)
	}
	if o.counted = (recordCount{last.Stream, held, pending - held}); pending > held {
		return pending - held
	}
	if len(m.pulls.open) > 0 || o.changes.Load() != changes {
		return 1 // a record may be on its way to us, or have gone missing since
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
	return 0
}

// holds counts the held records up to sequence last. Records that went back meanwhile do not count:
// other members may hold them, or have settled them. Nor do records that are being deleted, which the broker may
// count no more. With m.mu held.
func (m *member) holds(last uint64) int {
	n := 0
	for sequence, h := range m.held {
		if !h.lost && !h.undeleted && sequence <= last {
			n++
		}
	}
	return n
}

// fetch asks for n records and waits until they are here or the request is over. The broker sends
// returned records first, then newer records, which wait here.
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
			m.b.rejoin(m) // ignore late answers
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

// request leaves a request that is open as it is.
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
