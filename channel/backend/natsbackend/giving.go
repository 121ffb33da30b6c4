package natsbackend

import (
	"context"
	"encoding/binary"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A member can forward a record to another member of its group, bypassing JetStream:
//
//	broker --record--> member A --record and ack subject--> member B --ack--> broker
//
// The broker accepts an ack from any client. If B has closed or the message is lost, the record is redelivered after AckWait.
//
// The record is sent to <prefix>.to.<connection>.<member>.<incarnation of the log>.

// giving is a connection's state for receiving records that other subscribers forward with Give.
type giving struct {
	once sync.Once
	name string      // identifies this connection in its subscriptions' addresses
	open atomic.Bool // forwarding works: a test message that we sent to ourselves has arrived

	mu      sync.Mutex // guards the fields below
	last    uint64
	members map[string]*member // keyed by member address
}

// takeGiven starts listening for records that other subscribers forward to us. It sends itself a message to test the NATS permissions.
func (b *Backend) takeGiven() {
	g := &b.giving
	g.once.Do(func() {
		g.name = string(newIncarnation())
		_, err := b.nc.Subscribe(b.names.givenSubject(g.name+".*.*"), b.given)
		if err == nil {
			err = b.nc.Publish(b.names.givenSubject(g.name+".0.0"), nil)
		}
		if err != nil {
			b.config.Logger.Debug("other members cannot give records", "error", err)
		}
	})
}

// aboutGiving reports whether a broker error is about the subjects used to forward records between members.
func (c *connection) aboutGiving(err error) bool {
	return strings.Contains(err.Error(), names{prefix: c.config.Prefix}.givenSubject(""))
}

// Address implements backend.Giver.
func (m *member) Address() string {
	g := &m.b.giving
	if !g.open.Load() || m.order != nil {
		return ""
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.address == "" && m.err == nil {
		m.address = g.add(m)
	}
	return m.address
}

func (g *giving) add(m *member) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last++
	if g.members == nil {
		g.members = make(map[string]*member)
	}
	address := g.name + "." + token(binary.BigEndian.AppendUint64(nil, g.last)) + "." + string(m.entry.Incarnation)
	g.members[address] = m
	return address
}

func (g *giving) remove(address string) {
	if address != "" {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.members, address)
	}
}

// Give implements backend.Giver.
func (m *member) Give(d *backend.Delivery, address string) bool {
	h, ok := d.Token.(*holding)
	// The recipient's address comes from a record, which may have been copied here from another broker. The address is then useless. We can
	// tell, because a valid address ends in this log's unique ID.
	if !ok || h.m != m || !isAddress(address) || !strings.HasSuffix(address, "."+string(m.entry.Incarnation)) {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.held[h.meta.sequence] != h || h.acked || m.order != nil {
		return false
	}
	data := binary.AppendUvarint(nil, uint64(len(h.reply)))
	data = appendPacked(append(data, h.reply...), &d.Record)
	if m.b.nc.Publish(m.b.names.givenSubject(address), data) != nil {
		return false
	}
	delete(m.held, h.meta.sequence)
	m.ask()
	return true
}

// stopping lets a member learn when its last record has passed through Backend.deliveries, by queueing a marker behind it.
type stopping struct {
	marker  *nats.Msg
	arrived chan struct{}
}

// takeMarker handles msg if it is the marker, and reports whether it was. s may be nil.
func (s *stopping) takeMarker(msg *nats.Msg) bool {
	if s == nil || msg != s.marker {
		return false
	}
	close(s.arrived)
	return true
}

// StopPrefetching implements backend.Prefetcher. A plain unsubscribe would drop the records that the broker has already sent, and they
// would come again only after AckWait. In a cluster that can still happen to a record that is between two nodes.
func (m *member) StopPrefetching(ctx context.Context) {
	m.mu.Lock()
	if m.err != nil || m.inbox == "" || m.order != nil || m.stopping != nil {
		m.mu.Unlock()
		return
	}
	s := &stopping{marker: &nats.Msg{Sub: m.sub}, arrived: make(chan struct{})}
	m.stopping = s
	nc, sub := m.pulls.nc, m.sub
	m.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, pullEnding)
	defer cancel()
	if !nc.IsConnected() || sub.Drain() != nil || nc.FlushWithContext(ctx) != nil {
		return
	}
	select {
	case m.b.deliveries <- s.marker:
	case <-ctx.Done():
	}
	select {
	case <-s.arrived:
	case <-ctx.Done():
	}
}

// isAddress reports whether s, which was read from a record, is a well-formed member address.
func isAddress(s string) bool {
	return strings.Count(s, ".") == 2 && !strings.ContainsFunc(s, func(r rune) bool {
		return r != '.' && !(r >= 'A' && r <= 'Z') && !(r >= '0' && r <= '9')
	})
}

// given passes a forwarded record to the subscription that it is addressed to, or nacks it if that fails.
func (b *Backend) given(msg *nats.Msg) {
	if len(msg.Data) == 0 {
		b.giving.open.Store(true)
		return
	}
	n, at, ok := length(msg.Data, 0)
	if !ok || n > len(msg.Data)-at {
		return // malformed, so there is no reply subject to nack
	}
	reply, record := string(msg.Data[at:at+n]), msg.Data[at+n:]
	meta, ok := parseReply(reply)
	if !ok {
		return
	}
	b.giving.mu.Lock()
	m := b.giving.members[strings.TrimPrefix(msg.Subject, b.names.givenSubject(""))]
	b.giving.mu.Unlock()
	if m == nil || !m.takeGiven(reply, meta, record) {
		_ = b.nc.Publish(reply, nak)
	}
}

// takeGiven accepts a packed record forwarded by another member. It returns false if m has ended or is in a different group.
func (m *member) takeGiven(reply string, meta metadata, record []byte) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.err != nil || !strings.Contains(reply, "."+m.stream+"."+m.consumer+"."):
		return false
	case m.held[meta.sequence] != nil:
		return true // the broker has already delivered this record to m
	case m.recentAcks.has(&meta):
		_ = m.b.nc.Publish(reply, ack)
		return true
	}
	m.hold(&holding{m: m, meta: meta, reply: reply, msg: &nats.Msg{Subject: "given", Data: record}, touched: time.Now()})
	return true
}
