package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

const (
	defaultWindow = 64
	defaultBuffer = 64 << 10
	minBuffer     = 1 << 10 // the smallest sensible byte limit of a request
)

// The replies that a subscriber sends to the broker about a delivered record.
var (
	ack        = []byte("+ACK")
	nak        = []byte("-NAK")
	inProgress = []byte("+WPI")
)

// member is a backend.Subscription. The members of a group share a consumer.
type member struct {
	affinity *backend.Affinity

	b                *Backend
	entry            entry
	group            string
	stream, consumer string
	window, buffer   int
	inbox            string // reply subject prefix, with a trailing dot; "" until the group's consumer exists
	sub              *nats.Subscription

	deletions *deletionQueue // nil unless the member deletes the records that it acks

	// deposed is the NATS node that we last asked to step down as the consumer's leader, and deposedAt is when. Only the Backend.trim
	// goroutine uses them.
	deposed   string
	deposedAt time.Time

	// signal wakes one Receive, which wakes the next if more records are ready.
	signal chan struct{}

	mu sync.Mutex // guards the fields below
	// held contains the records that this subscriber has received from the broker and not yet acked, keyed by stream sequence.
	held map[uint64]*holding
	// ready queues the unacked records that Receive has not returned yet.
	ready      []*holding
	readyBytes int
	recentAcks recentAcks
	turned     time.Time // when recentAcks was last pruned
	asking     bool      // a query for the server's ack floor is in flight
	floor      uint64    // the ack floor that the server reported last
	pulls      pulls
	waiting    int    // number of blocked Receive calls, plus one if a Rest callback is pending
	resting    func() // the function passed to Rest, or nil
	verifying  bool   // a check that the consumer still exists is in flight
	// unproven is when we began waiting for the first response to our pull requests. It is zero once a response has arrived. If the wait is
	// long, we check whether the consumer was deleted.
	unproven time.Time
	order    *order // nil unless the log is ordered
	address  string // set by the first call to Address
	err      error  // why the member ended; nil while it is open

	delayedAcks []*holding // see settleInBatch
	stopping    *stopping  // nil until StopPrefetching is called
}

var (
	_ backend.Giver      = (*member)(nil)
	_ backend.Rester     = (*member)(nil)
	_ backend.Leader     = (*member)(nil)
	_ backend.Prefetcher = (*member)(nil)
)

// holding is a record that was delivered to us and is not acked.
type holding struct {
	m     *member
	meta  metadata
	reply string
	msg   *nats.Msg // nil once Receive has returned the record
	key   string    // set by Ack if the ack must be confirmed: see orderedacks.go
	// touched is when the record was last delivered or reported as in progress.
	touched time.Time
	// acked is true if Ack was called but the ack has not been sent to the broker yet.
	acked bool
	// undeleted is true while the acked record waits in the member's deletionQueue.
	undeleted bool
	// lost is true if the subscriber stopped leading its ordered log before acking the record. The broker will redeliver the record.
	lost  bool
	large bool // the record is oversized, and occupies a slot of the semaphore Backend.large
	idle  bool // the oversized record was already buffered at the previous call of returnLarge
}

// Subscribe implements backend.Subscriber.
func (b *Backend) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	e, err := b.entryOf(ctx, log)
	if err != nil {
		return nil, fmt.Errorf("subscribe: %w", err)
	}
	m := &member{
		b: b, entry: e, group: group,
		stream:   b.names.shardStream(e.shard),
		consumer: consumer(e.Incarnation, group),
		window:   o.Window,
		buffer:   o.Buffer, affinity: o.Affinity,
		signal: make(chan struct{}, 1),
		held:   make(map[uint64]*holding),
	}
	if m.window <= 0 {
		m.window = defaultWindow
	}
	if m.buffer <= 0 {
		m.buffer = defaultBuffer
	}
	m.buffer = max(m.buffer, minBuffer)
	if b.deletesBeforeAck(&e) {
		m.deletions = new(deletionQueue)
	}
	if m.awaitConsumer() {
		if b.isClosed() {
			m.end(backend.ErrClosed)
			return nil, fmt.Errorf("subscribe: %w", backend.ErrClosed)
		}
		return m, nil
	}
	if err := m.findConsumer(ctx); err != nil {
		return nil, fmt.Errorf("subscribe to group %s of log %q: %w", group, log, err)
	}
	m.recentAcks = b.acks.take(m.consumer)
	m.inbox, m.unproven = b.nc.NewInbox()+".", time.Now()
	if e.Ordered {
		m.order = newOrder(m, group)
	}
	if err := b.join(m); err != nil {
		return nil, fmt.Errorf("subscribe: %w", sendError(err))
	}
	b.takeGiven()
	if m.order != nil {
		if !b.spawn(m.order.run) {
			b.leave(m)
			return nil, fmt.Errorf("subscribe: %w", backend.ErrClosed)
		}
		return m, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ask()
	return m, nil
}

// findConsumer checks that the group's consumer exists. It returns ErrLost if the server has lost the consumer or the whole log.
func (m *member) findConsumer(ctx context.Context) error {
	_, err := m.b.groupInfo(ctx, &m.entry, m.consumer, m.group)
	if !errors.Is(err, backend.ErrNotFound) {
		return err
	}
	switch e, fetchErr := m.b.catalog.fetch(ctx, m.entry.Name); {
	case fetchErr != nil:
		return fetchErr
	case e.Incarnation != m.entry.Incarnation:
		return fmt.Errorf("the log was made anew meanwhile: %w", backend.ErrUnavailable)
	}
	return err
}

// Receive implements backend.Subscription.
func (m *member) Receive(ctx context.Context) (*backend.Delivery, error) {
	for waited := false; ; waited = true {
		d, err := m.next(waited)
		if d != nil || err != nil {
			return d, err
		}
		select {
		case <-m.signal:
		case <-ctx.Done():
			m.mu.Lock()
			m.waiting--
			m.mu.Unlock()
			return nil, ctx.Err()
		}
	}
}

// next returns the next buffered record. If there is none, it returns nil and counts the caller in m.waiting. The caller must then pass
// waited=true on its next call, to be taken off that count.
func (m *member) next(waited bool) (*backend.Delivery, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if waited {
		m.waiting--
	}
	if m.err != nil {
		m.wake() // pass the error on to the next blocked Receive
		return nil, m.err
	}
	if m.mustWait() {
		if m.waiting++; m.pulls.oversize {
			m.ask()
		}
		return nil, nil
	}
	h := m.ready[0]
	m.ready[0] = nil
	if m.ready = m.ready[1:]; len(m.ready) == 0 {
		m.ready = nil // release the backing array, which may be large
	} else {
		m.wake()
	}
	m.readyBytes -= len(h.msg.Data)
	d := h.delivery()
	h.msg = nil
	m.freeLarge(h)
	m.ask()
	return d, nil
}

// mustWait reports whether there is nothing to receive. m.mu must be held.
func (m *member) mustWait() bool {
	return len(m.ready) == 0 || m.order != nil && !m.order.mayDeliver()
}

// Rest implements backend.Rester.
func (m *member) Rest(wake func()) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.err != nil || !m.mustWait() {
		return false
	}
	if m.resting == nil {
		m.waiting++
	}
	if m.resting = wake; m.pulls.oversize {
		m.ask()
	}
	return true
}

func (h *holding) delivery() *backend.Delivery {
	d := &backend.Delivery{
		Incarnation: h.m.entry.Incarnation,
		Offset:      h.meta.sequence,
		Redelivered: h.meta.delivered > 1,
		Stored:      h.meta.stored,
		Token:       h,
	}
	if err := decodeMessage(h.msg.Data, h.msg.Subject[0] == marker, &d.Record); err != nil {
		// Deliver the undecodable record as raw bytes, so that the caller can reject and ack it. If skipped, it would be redelivered
		// forever.
		h.m.b.config.Logger.Error("a record on the log cannot be read",
			"log", h.m.entry.Name, "offset", d.Offset, "error", err)
		d.Record = backend.Record{Data: h.msg.Data}
	}
	return d
}

// wake tells the reader that Receive may have something to return. It unblocks one waiting Receive, and runs the reader's callback if there
// is one (see backend.Rester). m.mu must be held.
func (m *member) wake() {
	if wake := m.resting; wake != nil {
		m.resting = nil
		m.waiting--
		wake()
	}
	select {
	case m.signal <- struct{}{}:
	default:
	}
}

// Ack implements backend.Subscription.
func (m *member) Ack(d *backend.Delivery) error {
	h, ok := d.Token.(*holding)
	if !ok || h.m != m {
		return nil // the delivery belongs to a closed subscription, which has already nacked it
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.held[h.meta.sequence] != h || h.acked {
		return nil
	}
	if m.order != nil && d.Key != "" && m.b.config.mayLoseAcks() {
		h.key = strings.Clone(d.Key) // the key would keep the whole record in memory
		m.settleInOrder(h)
	} else {
		m.settleInBatch(h)
	}
	m.ask()
	return nil
}

// settle sends the record's ack to the broker. If that fails, the periodic member.tend retries it.
func (m *member) settle(h *holding) {
	if m.deletions != nil && (!h.acked || h.undeleted) {
		m.queueDeletion(h)
		return
	}
	h.acked = m.sendAck(h) != nil
	if !h.acked {
		delete(m.held, h.meta.sequence)
		m.recentAcks.add(&h.meta)
		m.b.acks.add(m.consumer, &h.meta)
		m.b.shards[m.entry.shard].touch()
		m.markForTrim(h)
	}
}

// markForTrim remembers that a record was acked, if its stream keeps acked records. Our periodic cleanup removes the record later. Until
// then, BrowseGroup hides it.
func (m *member) markForTrim(h *holding) {
	if m.deletions == nil && m.b.config.trims() {
		m.b.shards[m.entry.shard].trim.acked(m.consumer, &h.meta)
	}
}

// Close implements backend.Subscription.
func (m *member) Close() error {
	m.awaitDeletions(m.b.ctx)
	m.end(backend.ErrClosed)
	if m.order != nil {
		<-m.order.done
	}
	return nil
}

// end returns all unacked records to the broker, and makes every Receive return err.
func (m *member) end(err error) {
	m.mu.Lock()
	if m.err != nil {
		m.mu.Unlock()
		return
	}
	m.err = err
	address := m.address
	m.mu.Unlock()
	m.b.giving.remove(address)
	m.b.late.leave(m)
	// Unsubscribe first, so that the nacked records are not redelivered to this member.
	m.b.leave(m)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.releaseAll()
	if errors.Is(err, backend.ErrClosed) {
		m.b.acks.leave(m.consumer, m.recentAcks)
	}
	m.forget()
	if m.order != nil {
		m.order.stop()
	}
	m.wake()
}

// releaseAll sends the member's unsent acks, and nacks all its other records.
func (m *member) releaseAll() {
	for _, s := range slices.Sorted(maps.Keys(m.held)) { // sorted, because the broker redelivers in the order of the nacks
		h := m.held[s]
		answer := nak
		if h.acked && !h.undeleted {
			answer = ack
		}
		_ = m.b.nc.Publish(h.reply, answer) // on failure, the broker redelivers after AckWait
		m.freeLarge(h)
		delete(m.held, s)
	}
	m.ready, m.readyBytes = nil, 0
}

func (m *member) freeLarge(h *holding) {
	if h.large {
		h.large = false
		<-m.b.large
	}
}

// arrive handles a message: a record, or the status of a request.
func (m *member) arrive(msg *nats.Msg) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stopping.takeMarker(msg) || m.takeConfirmation(msg) {
		return
	}
	m.unproven = time.Time{}
	if msg.Reply == "" {
		m.status(msg)
		return
	}
	if msg.Sub != m.sub {
		// Nack the record: it answers an abandoned pull request, sent from an inbox that we no longer use.
		_ = m.b.nc.Publish(msg.Reply, nak)
		return
	}
	meta, ok := parseReply(msg.Reply)
	switch {
	case !ok:
		m.b.config.Logger.Error("message with an unknown reply subject", "reply", msg.Reply)
		return
	case m.err != nil || m.order != nil && !m.order.arrived(meta):
		m.pulls.spend(msg.Size())
		_ = m.b.nc.Publish(msg.Reply, nak)
		return
	}
	now := time.Now()
	large := m.pulls.received(msg.Size(), now)
	if m.handleDuplicate(msg.Reply, meta) {
		if large {
			<-m.b.large
		}
		m.ask()
		return
	}
	m.hold(&holding{m: m, meta: meta, reply: msg.Reply, msg: msg, touched: now, large: large})
	if m.order != nil && m.order.phase.Load() == recovering {
		m.order.nudge()
	}
	m.ask()
}

// hold buffers a new record for Receive. m.mu must be held.
func (m *member) hold(h *holding) {
	m.held[h.meta.sequence] = h
	m.ready = append(m.ready, h)
	m.readyBytes += len(h.msg.Data)
	m.wake()
}

// handleDuplicate handles the redelivery of a record that the member holds or recently acked. It returns false for a new record.
func (m *member) handleDuplicate(reply string, meta metadata) bool {
	h := m.held[meta.sequence]
	if h == nil {
		switch {
		case !m.recentAcks.has(&meta):
			return false
		case m.deletions == nil:
			_ = m.b.nc.Publish(reply, ack)
		default: // delete before acking: an acked record that is still stored would be redelivered (skipped.go)
			h = &holding{m: m, meta: meta, reply: reply}
			m.held[meta.sequence] = h
			m.queueDeletion(h)
		}
		return true
	}
	h.reply, h.touched, h.lost = reply, time.Now(), false
	if h.acked {
		m.settle(h)
	} else {
		_ = m.b.nc.Publish(h.reply, inProgress)
	}
	return true
}

// tend runs periodically. It tells the broker that the unacked records are still in progress, and repeats lost pull requests.
func (m *member) tend(now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.err != nil {
		return
	}
	stale := now.Add(-m.b.config.AckWait / 3)
	for _, h := range m.held {
		switch {
		case h.acked:
			m.settle(h)
		case h.lost:
			// We stopped leading the ordered log after receiving this record. Let its ack time out, so that the broker redelivers it.
		case h.touched.Before(stale) && (m.order == nil || m.order.leads()):
			if m.b.nc.Publish(h.reply, inProgress) == nil {
				h.touched = now
			}
		}
	}
	m.expire(now)
	m.prove(now)
	m.returnLarge()
	// Do not forget our recent acks while disconnected. They may have been lost, and we must recognize those records when they come again.
	if m.b.nc.IsConnected() {
		m.forgetAcks(now)
		if m.order != nil {
			m.repeatAcks()
		}
	}
	m.ask()
}

func (m *member) disconnected() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.forget()
	if m.order != nil {
		m.order.doubt()
	}
}

func (m *member) reconnected() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.forget()
	// Cancel our old pull requests by switching to a new inbox. Old and new requests together could exceed our limit of unacked records.
	m.b.rejoin(m)
	m.ask()
}
