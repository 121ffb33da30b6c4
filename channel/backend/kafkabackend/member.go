package kafkabackend

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// member implements backend.Subscription. The group's lock guards the fields that change.
type member struct {
	group  *localGroup
	id     uint64
	window int
	buffer int

	affinity *backend.Affinity

	held    map[recordID]*hold
	queue   []*hold // records that Receive has yet to return
	bytes   int     // total size of the records in queue
	readers map[int32]*grantReader
	err     error
	wake    chan struct{} // signals that queue is not empty or err is set; capacity 1
	resting func()        // pending wake callback from Rest, or nil
	closing sync.Once
	closed  chan struct{}
}

// hold tracks a record from its assignment to a subscription until its ack. It is stored in Delivery.Token.
type hold struct {
	m *member
	recordID
	delivery *backend.Delivery
	size     int
}

var (
	_ backend.Rester = (*member)(nil)
	_ backend.Leader = (*member)(nil)
)

// capacity returns how many more records the member can accept now.
func (m *member) capacity() int {
	if m.bytes > 0 && m.bytes >= m.buffer {
		return 0
	}
	return m.window - len(m.held)
}

// give assigns a record to this subscription, and queues it for Receive.
func (m *member) give(p recordID, d *backend.Delivery, size int) {
	h := &hold{m: m, recordID: p, delivery: d, size: size}
	d.Token = h
	m.held[p] = h
	m.push(h)
}

func (m *member) push(h *hold) {
	m.queue = append(m.queue, h)
	m.bytes += h.size
	m.signal()
}

func (m *member) signal() {
	if wake := m.resting; wake != nil {
		m.resting = nil
		wake()
	}
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// dropRecords forgets the member's unacked records, which will be redelivered to other members.
func (m *member) dropRecords() {
	clear(m.held)
	m.queue, m.bytes = nil, 0
	for _, r := range m.readers {
		r.stop()
	}
	clear(m.readers)
}

func (m *member) fail(err error) {
	if m.err == nil {
		m.err = err
	}
	m.signal()
}

// report returns the offsets of m's unacked records, by partition.
func (m *member) report() map[int32][]int64 {
	held := make(map[int32][]int64)
	for p := range m.held {
		held[p.partition] = append(held[p.partition], p.offset)
	}
	for _, offsets := range held {
		slices.Sort(offsets)
	}
	return held
}

// Receive implements backend.Subscription.
func (m *member) Receive(ctx context.Context) (*backend.Delivery, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	for {
		d, err := m.next()
		if d != nil || err != nil {
			return d, err
		}
		var renewed <-chan struct{}
		if ps := m.group.b.peers; !ps.holdsLease() {
			renewed = ps.leaseRenewed()
			if ps.holdsLease() {
				continue
			}
		}
		select {
		case <-m.wake:
		case <-renewed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// Rest implements backend.Rester.
//
// Delivery pauses while our heartbeats are overdue. Only a blocked Receive notices when the pause ends; nothing calls wake(). So during a
// pause Rest returns false, which makes the caller use Receive.
func (m *member) Rest(wake func()) bool {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if m.resting = nil; m.err != nil || len(m.queue) > 0 || !g.b.peers.holdsLease() {
		return false
	}
	m.resting = wake
	return true
}

// Term implements backend.Leader. It returns 0 unless this process leads the consumer group.
func (m *member) Term() (term uint64, known bool) {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if m.err != nil || g.assigner == nil || !g.log.Ordered || !g.b.peers.holdsLease() {
		return 0, true
	}
	return g.assigner.termOf(m), true
}

func (m *member) next() (*backend.Delivery, error) {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if m.err != nil {
		m.signal() // wake the next blocked Receive, so that it sees the error too
		return nil, fmt.Errorf("receive: %w", m.err)
	}
	if len(m.queue) == 0 || !g.b.peers.holdsLease() {
		return nil, nil
	}
	h := m.queue[0]
	m.queue[0] = nil
	m.queue = m.queue[1:]
	m.bytes -= h.size
	if len(m.queue) > 0 {
		m.signal()
	} else {
		m.queue = nil
	}
	d := h.delivery
	h.delivery = nil
	if g.assigner != nil {
		g.assigner.dispatch() // assign more records, now that m's buffer has space
		g.assigner.update()
	}
	for _, r := range m.readers { // let every partition's reader fetch again, now that their shared buffer has space
		r.update()
	}
	return d, nil
}

// Ack implements backend.Subscription.
func (m *member) Ack(d *backend.Delivery) error {
	h, ok := d.Token.(*hold)
	if !ok {
		return fmt.Errorf("ack: a delivery of another backend: %w", backend.ErrNotFound)
	}
	m.group.mu.Lock()
	defer m.group.mu.Unlock()
	if m.held[h.recordID] != h {
		return nil // the record is already acked, or was reassigned to another member
	}
	delete(m.held, h.recordID)
	m.group.ack(m, h.recordID)
	m.acked()
	return nil
}

// Close implements backend.Subscription.
func (m *member) Close() error {
	m.closing.Do(func() {
		defer close(m.closed)
		m.stop(backend.ErrClosed)
	})
	<-m.closed
	return nil
}

// stop ends the subscription. It waits until the other processes are notified, unless the broker is unreachable.
func (m *member) stop(why error) {
	g := m.group
	g.mu.Lock()
	m.fail(why)
	g.mu.Unlock()
	ctx, cancel := context.WithTimeout(g.b.life, g.b.closeWait())
	defer cancel()
	g.b.awaitStored(ctx, g.withdraw(m)...)
}
