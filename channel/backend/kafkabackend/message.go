package kafkabackend

import (
	"encoding/json"
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// envelope is a batch of messages from one process. It is one record in the fleet topic, through which the processes coordinate.
type envelope struct {
	From     string    `json:"from"`
	Seq      uint64    `json:"seq"`
	Messages []message `json:"messages"`
	Impaired bool      `json:"impaired,omitempty"` // a broker does not answer the sender; see cutoff.go
}

// join returns the envelope's join message, or nil.
func (e *envelope) join() *message {
	for i := range e.Messages {
		if e.Messages[i].Kind == msgJoin {
			return &e.Messages[i]
		}
	}
	return nil
}

// message is one message between processes. Which fields it has depends on Kind.
type message struct {
	Kind     string            `json:"kind"`
	Peer     string            `json:"peer,omitempty"`
	Instance string            `json:"instance,omitempty"`
	Groups   []string          `json:"groups,omitempty"`
	Resigned []string          `json:"resigned,omitempty"`
	Group    string            `json:"group,omitempty"`
	Members  []memberReport    `json:"members,omitempty"`
	Member   uint64            `json:"member,omitempty"`
	Again    bool              `json:"again,omitempty"`
	Offsets  map[int32][]int64 `json:"offsets,omitempty"`
	Upto     int64             `json:"upto,omitempty"`  // an offset in the fleet topic
	Nr       uint64            `json:"nr,omitempty"`    // number of an ack, by which its sender recognizes it
	Clock    int64             `json:"clock,omitempty"` // the broker's time of the last record that the sender had read
	At       int64             `json:"at"`              // last offset of the fleet topic that the sender had read

	from string     // our peer ID when the message was queued; the message is dropped if we rejoin under a new ID
	done chan error // if set, receives the result of storing the message
}

type memberReport struct {
	ID     uint64            `json:"id"`
	Window int               `json:"window"`
	Held   map[int32][]int64 `json:"held,omitempty"`
}

const (
	msgJoin     = "join"
	msgBeat     = "beat"
	msgLeave    = "leave"
	msgExpel    = "expel"    // remove Peer, unless it sent a message after offset Upto
	msgAnnounce = "announce" // all groups of the sender; the answer to a join
	msgEnter    = "enter"    // the sender has subscriptions in these groups
	msgResign   = "resign"   // the sender stays in the groups, but must not lead them any more
	msgExit     = "exit"     // the sender has no subscriptions left in the groups, and has committed its offsets
	msgHello    = "hello"    // to a group's leader: the sender's subscriptions and their unacked records
	msgGrant    = "grant"    // from the leader: records are assigned to a subscription
	msgAck      = "ack"      // to the leader: a subscription has acked records
	msgConfirm  = "confirm"  // from the leader: acks are committed
	msgDrop     = "drop"     // to the leader: a subscription was closed
)

// sendLocked queues messages for the other processes, in order, under our current peer ID. The caller must hold ps.mu.
func (ps *peers) sendLocked(m ...message) {
	for i := range m {
		m[i].from, m[i].At = ps.membership.me, ps.membership.applied
	}
	ps.out.Add(m...)
}

// send is like sendLocked, but acquires ps.mu.
func (ps *peers) send(m ...message) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.sendLocked(m...)
}

// transmit writes messages to the topic that all processes read. It retries until the write succeeds or this process rejoins
// under a new ID. Duplicates are harmless, because readers detect them by their sequence number.
func (ps *peers) transmit(all []message) {
	for len(all) > 0 {
		n := 1
		for n < len(all) && all[n].from == all[0].from {
			n++
		}
		err := ps.transmitAs(all[0].from, all[:n])
		for i := range all[:n] {
			if all[i].done != nil {
				all[i].done <- err
			}
		}
		all = all[n:]
	}
}

func (ps *peers) transmitAs(me string, m []message) error {
	if messagesSize(m) > maxEnvelopeBytes && len(m) > 1 {
		return errors.Join(ps.transmitAs(me, m[:len(m)/2]), ps.transmitAs(me, m[len(m)/2:]))
	}
	ps.mu.Lock()
	if ps.membership.me != me {
		ps.mu.Unlock()
		return backend.ErrUnavailable // drop the messages: we have rejoined under a new ID since they were queued
	}
	ps.seq++
	seq := ps.seq
	e := envelope{From: me, Seq: seq, Messages: m, Impaired: ps.impaired.Load()}
	ps.mu.Unlock()
	value, err := json.Marshal(&e)
	if err != nil {
		return err
	}
	batch := transport.BeginBatch(nil)
	batch = transport.AppendRecord(batch, 0, nil, value)
	transport.EndBatch(batch, 0, 1, time.Now().UnixMilli())
	backoff := sleep.Backoff{First: 5 * time.Millisecond, Max: 250 * time.Millisecond}
	for {
		ps.mu.Lock()
		if ps.membership.me != me {
			ps.mu.Unlock()
			return backend.ErrUnavailable
		}
		ps.sent[seq] = time.Now()
		ps.mu.Unlock()
		if _, _, err := ps.c.ProduceBatch(ps.b.life, ps.reader.Partition, batch); err == nil {
			return nil
		}
		if !backoff.Wait(ps.b.life) {
			return backend.ErrClosed
		}
	}
}

// maxEnvelopeBytes roughly limits a batch of messages to the other processes. A single large message may exceed it.
const maxEnvelopeBytes = 256 << 10

// messagesSize returns the approximate size of messages in bytes.
func messagesSize(m []message) (n int) {
	for i := range m {
		n += 200 + 32*(len(m[i].Groups)+len(m[i].Resigned))
		for _, o := range m[i].Offsets {
			n += 12 * len(o)
		}
		for _, r := range m[i].Members {
			for _, o := range r.Held {
				n += 12 * len(o)
			}
		}
	}
	return n
}
