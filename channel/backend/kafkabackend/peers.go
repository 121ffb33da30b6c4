package kafkabackend

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// peers connects this process to the other processes that share its consumer groups. They exchange messages through a coordination topic,
// also called the fleet topic. It has one partition, so all processes read the same messages in the same order. They therefore agree on who
// is alive and who leads each group (see membership).
//
// The process that leads a group reads the log, and assigns the records to the group's consumers in all processes (see assigner). The type
// role describes how a new leader takes over.
//
// Each process sends five heartbeats per AckWait. If process A reads six of its own heartbeats and nothing from process B, it declares B
// dead (expels it), and B's records are redelivered. B may only be cut off from Kafka. In that case B notices that its own heartbeats do
// not come back, and stops delivering before A expels it.
type peers struct {
	b       *Backend
	c       *transport.Cluster
	reader  *transport.TopicReader
	ackWait time.Duration
	log     *slog.Logger
	out     transport.Batcher[message]

	mu           sync.Mutex
	state        joinState
	membership   *membership
	seq          uint64
	ready        chan struct{}          // closed when state is joined
	groups       map[string]*localGroup // by the group's id
	sent         map[uint64]time.Time   // when each of our records was sent
	leaseChanged chan struct{}          // closed and replaced when leaseEnd advances
	beating      bool

	// leaseEnd is when we must stop delivering unless another heartbeat gets through, because our peers could soon declare us dead. It is
	// in nanoseconds since the package variable "epoch".
	leaseEnd atomic.Int64
	impaired atomic.Bool // see envelope.Impaired
}

type joinState int

const (
	notJoined joinState = iota // initial state: the process joins only when a subscription needs it to
	joining
	joined
	departed
)

func newPeers(b *Backend, c *transport.Cluster, ackWait time.Duration, log *slog.Logger) *peers {
	ps := &peers{
		b: b, c: c, ackWait: ackWait, log: log, ready: make(chan struct{}), leaseChanged: make(chan struct{}),
		groups: make(map[string]*localGroup), sent: make(map[uint64]time.Time),
	}
	ps.membership = newMembership(ps, ackWait, log)
	ps.out = transport.Batcher[message]{Lanes: 1, Most: 256, Goroutines: b.goroutines, Run: ps.transmit}
	return ps
}

// skipped is called when Kafka has deleted coordination messages that we had not read yet. Reading resumes at the given offset.
func (ps *peers) skipped(to int64) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.membership.skip(to)
}

// join blocks until this process has joined its peers.
func (ps *peers) join(ctx context.Context) error {
	ps.mu.Lock()
	if ps.state == departed {
		ps.mu.Unlock()
		return backend.ErrClosed
	}
	if ps.state == notJoined {
		ps.state = joining
		ps.b.goroutines.Go(ps.joinAndRead)
	}
	ready := ps.ready
	ps.mu.Unlock()
	select {
	case <-ready:
		return nil
	case <-ctx.Done():
		return transport.ContextError(ctx)
	case <-ps.b.life.Done():
		return backend.ErrClosed
	}
}

// newIdentity gives this process a new peer ID and sends a join message. The caller must hold ps.mu.
func (ps *peers) newIdentity() {
	before := ps.membership.me
	ps.state, ps.membership.me, ps.seq = joining, rand.Text(), 0
	clear(ps.sent)
	ps.sendLocked(message{Kind: msgJoin, Instance: ps.b.config.Instance, Clock: ps.membership.clock})
	if before != "" { // expel our old ID, because the other peers may still consider it alive
		ps.sendLocked(message{Kind: msgExpel, Peer: before, Upto: expelAnyway})
	}
	if !ps.beating {
		ps.beating = true
		ps.b.goroutines.Go(ps.heartbeat)
	}
}

// joinAndRead announces this process to its peers, and then reads their messages until the backend is closed. It starts far
// enough back in the topic to see a message from every live peer.
func (ps *peers) joinAndRead() {
	backoff := sleep.Backoff{First: 5 * time.Millisecond, Max: time.Second}
	for ps.b.life.Err() == nil {
		from, clock, err := ps.whereToBegin()
		if err == nil {
			ps.mu.Lock()
			ps.membership.clock = clock
			ps.membership.skip(from)
			if ps.state == joining {
				// Send the join message only now. If it were sent earlier, it could land before the offset at which we start reading.
				ps.newIdentity()
			}
			ps.mu.Unlock()
			ps.reader.Advance(from)
			ps.reader.Run()
			return
		}
		ps.log.Warn("kafka: cannot join the other processes; trying again", "error", err)
		if errors.Is(err, backend.ErrNotFound) {
			ps.b.remakeOwnTopics()
		}
		backoff.Wait(ps.b.life)
	}
}

// whereToBegin returns the offset at which to start reading the coordination topic, and the time of the topic's last message. It goes back
// 3*AckWait, far enough to hear from every live peer.
func (ps *peers) whereToBegin() (from, clock int64, err error) {
	ctx, cancel := context.WithTimeout(ps.b.life, ps.b.config.RequestTimeout)
	defer cancel()
	end, err := ps.c.Offsets(ctx, transport.Latest, ps.reader.Partition)
	if err != nil || end[0] == 0 {
		return 0, 0, err
	}
	// Take the last record's timestamp as the current time, so that the result does not depend on the local clock.
	at, err := ps.c.StoredAt(ctx, ps.reader.Partition, end[0]-1, func(int64) bool { return false })
	if err != nil || at.IsZero() {
		return 0, 0, err
	}
	first, err := ps.c.Offsets(ctx, at.Add(-3*ps.ackWait).UnixMilli(), ps.reader.Partition)
	if err != nil {
		return 0, 0, err
	}
	if first[0] < 0 {
		return end[0], at.UnixMilli(), nil
	}
	return first[0], at.UnixMilli(), nil
}

// heartbeat sends heartbeats to the other processes until the backend is closed.
func (ps *peers) heartbeat() {
	tick := time.NewTicker(ps.ackWait / beatsPerAckWait)
	defer tick.Stop()
	for {
		done := make(chan error, 1)
		ps.send(message{Kind: msgBeat, Instance: ps.b.config.Instance, done: done})
		select { // wait for each heartbeat, so that they do not pile up during an outage
		case <-done:
		case <-ps.b.life.Done():
			return
		}
		tick.Reset(ps.ackWait / beatsPerAckWait)
		select {
		case <-tick.C:
		case <-ps.b.life.Done():
			return
		}
	}
}

// epoch is the monotonic reference time for peers.leaseEnd.
var epoch = time.Now()

// holdsLease reports whether our last heartbeat is so recent that no peer can have declared us dead. Only then may this process deliver
// records and commit offsets.
func (ps *peers) holdsLease() bool { return int64(time.Since(epoch)) < ps.leaseEnd.Load() }

// leaseRenewed returns a channel that is closed when one of our messages, such as a heartbeat, next gets through to Kafka and back. Receive
// waits on it while delivery is paused because our heartbeats are overdue.
func (ps *peers) leaseRenewed() <-chan struct{} {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.leaseChanged
}

// apply processes one record with messages from a peer. The TopicReader calls it in offset order.
func (ps *peers) apply(offset int64, w *transport.Record) {
	var e envelope
	if json.Unmarshal(w.Value, &e) != nil || e.From == "" {
		return
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.log.Enabled(ps.b.life, slog.LevelDebug) {
		ps.log.Debug("kafka: read message of the fleet topic", "by", ps.membership.me, "offset", offset, "said", string(w.Value))
	}
	ps.membership.apply(offset, w.Timestamp, &e)
	if e.From == ps.membership.me && ps.membership.peers[e.From] != nil {
		ps.renewLease(e.Seq)
	}
}

// renewLease extends the time for which we may deliver records. It is called when we read one of our own messages back from Kafka. Our
// peers see that message too, so they consider us alive for AckWait after we sent it. To be safe, we use only 3/4 of that time.
func (ps *peers) renewLease(seq uint64) {
	if at, ok := ps.sent[seq]; ok {
		ps.leaseEnd.Store(int64(at.Sub(epoch) + ps.ackWait*3/4))
		for s := range ps.sent {
			if s <= seq {
				delete(ps.sent, s)
			}
		}
		close(ps.leaseChanged)
		ps.leaseChanged = make(chan struct{})
	}
}

// announcement implements membershipListener.
func (ps *peers) announcement() message {
	m := message{Kind: msgAnnounce}
	for id, g := range ps.groups {
		switch member, mayLead := g.declared(); {
		case mayLead:
			m.Groups = append(m.Groups, id)
		case member:
			m.Resigned = append(m.Resigned, id)
		}
	}
	return m
}

// changed implements membershipListener.
func (ps *peers) changed(id string, c change) {
	if g := ps.groups[id]; g != nil {
		g.change(&c)
		g.followAffinity()
	}
}

// heard implements membershipListener.
func (ps *peers) heard(from string, m *message) {
	if g := ps.groups[m.Group]; g != nil {
		g.receive(from, m)
	}
}

// ownBeatRead implements membershipListener. When we become a group's leader, we must wait for its members to report their unacked records.
// On each of our heartbeats, ownBeatRead expels the members that have kept us waiting too long.
func (ps *peers) ownBeatRead() {
	debtors := make(map[string]string)
	for id, g := range ps.groups {
		g.followAffinity()
		for _, peer := range g.countBeat() {
			debtors[peer] = id
		}
	}
	for peer, group := range debtors {
		ps.log.Warn("kafka: expelling a process that sends heartbeats, but does not hand over a group", "peer", peer, "group", group)
		ps.sendLocked(message{Kind: msgExpel, Peer: peer, Upto: expelAnyway})
	}
}

// admitted implements membershipListener.
func (ps *peers) admitted() {
	if ps.state != joining {
		return
	}
	ps.state = joined
	close(ps.ready)
	for _, g := range ps.groups { // re-enter our groups after an expulsion
		g.review()
	}
}

// expelled handles the news that our peers have declared us dead. We drop our unacked records, and join again with a new peer ID.
func (ps *peers) expelled() {
	if ps.state == departed || ps.state == notJoined {
		return
	}
	if ps.state == joined {
		ps.log.Warn("kafka: this process was expelled and joins again: the others had no heartbeat of it, and took over its records", "within", ps.ackWait)
		ps.ready = make(chan struct{})
	}
	ps.leaseEnd.Store(0)
	ps.newIdentity()
	for _, g := range ps.groups {
		g.reset()
	}
}

// isStill reports whether me is this process's current peer ID.
func (ps *peers) isStill(me string) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.membership.me == me
}

// inNoGroup reports whether this process is a member of no group.
func (ps *peers) inNoGroup() bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	me := ps.membership.peers[ps.membership.me]
	return ps.state != joined || me == nil || len(me.groups) == 0
}

// leave notifies the other processes that this one is shutting down.
func (ps *peers) leave() chan error {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	was := ps.state
	ps.state = departed
	if was != joined {
		return nil
	}
	done := make(chan error, 1)
	ps.sendLocked(message{Kind: msgLeave, done: done})
	return done
}
