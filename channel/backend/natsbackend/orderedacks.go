package natsbackend

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// NATS can lose one ack and process later acks, for example in an election. The next leader of an ordered log would then deliver only
// the old record again, and its key would end on an old event. So the broker confirms each ack of a record with a key, and a key's
// latest ack is withheld until its earlier acks are confirmed:
//
//	acks of one key   1 confirmed   2 lost   3 confirmed   4 confirmed   5 withheld
//	the next leader gets            2                                    5
//
// Sending a key's acks one at a time would also work, but would limit the key to one record for each round trip.

const (
	// confirmationToken precedes the record's sequence in the reply subject of an ack.
	confirmationToken = "ack-"
	// maxAckRepeats limits how often an unconfirmed ack is repeated. A broker that has lost the record never confirms the ack.
	maxAckRepeats = 60
	// confirmationWait is how long Close waits for confirmations. It then nacks the withheld records.
	confirmationWait = 2 * time.Second
)

// orderedAcks tracks the acks of an ordered log until the broker confirms them. It is guarded by member.mu.
type orderedAcks struct {
	unconfirmed map[uint64]*unconfirmedAck // keyed by stream sequence
	keys        map[string]*keyAcks        // the keys that have unconfirmed acks
}

type unconfirmedAck struct {
	record  *holding
	overdue bool // the ack was already unconfirmed at the previous member.tend
	repeats int
}

type keyAcks struct {
	unconfirmed int
	withheld    *holding // stays in member.held, because the broker counts the record as unacked
}

// mayLoseAcks is false for a single embedded server, which has neither a network nor elections.
func (c *Config) mayLoseAcks() bool { return c.Server == nil || c.Replicas > 1 }

// settleInOrder acks a record that has a key, or withholds the ack in place of the key's previous one. m.mu must be held.
func (m *member) settleInOrder(h *holding) {
	a := &m.order.acks
	if a.keys == nil {
		a.keys, a.unconfirmed = make(map[string]*keyAcks), make(map[uint64]*unconfirmedAck)
	}
	key := a.keys[h.key]
	switch {
	case key == nil:
		key = new(keyAcks)
		a.keys[h.key] = key
	case key.withheld == h:
		return
	default:
		if h, key.withheld = key.withheld, h; h == nil {
			return
		}
	}
	if a.unconfirmed[h.meta.sequence] == nil {
		key.unconfirmed++
	}
	a.unconfirmed[h.meta.sequence] = &unconfirmedAck{record: h}
	m.settle(h)
}

// sendAck asks for a confirmation if the record is ordered by a key. m.mu must be held.
func (m *member) sendAck(h *holding) error {
	if h.key == "" {
		return m.b.nc.Publish(h.reply, ack)
	}
	return m.b.nc.PublishRequest(h.reply, m.inbox+confirmationToken+strconv.FormatUint(h.meta.sequence, 10), ack)
}

// takeConfirmation handles msg if it is the response to an ack, and reports whether it was. m.mu must be held.
func (m *member) takeConfirmation(msg *nats.Msg) bool {
	if m.order == nil || msg.Reply != "" {
		return false
	}
	_, number, found := strings.Cut(msg.Subject, "."+confirmationToken)
	// A status, such as "no responders" during an election, confirms nothing.
	if sequence, err := strconv.ParseUint(number, 10, 64); err == nil && msg.Header.Get("Status") == "" {
		m.endAck(sequence)
		m.ask()
	}
	return found
}

// endAck stops waiting for the confirmation of an ack. After a key's last confirmation, it sends the withheld ack. m.mu must be held.
func (m *member) endAck(sequence uint64) {
	a := &m.order.acks
	sent := a.unconfirmed[sequence]
	if sent == nil || m.err != nil {
		return
	}
	delete(a.unconfirmed, sequence)
	key := a.keys[sent.record.key]
	if key.unconfirmed--; key.unconfirmed > 0 {
		return
	}
	if delete(a.keys, sent.record.key); key.withheld != nil {
		m.settleInOrder(key.withheld)
	}
}

// repeatAcks sends the overdue acks again, at most a window of them so that a slow broker is not flooded. m.mu must be held.
func (m *member) repeatAcks() {
	left := m.window
	for sequence, sent := range m.order.acks.unconfirmed {
		switch {
		case m.held[sequence] != nil: // the ack has yet to be sent, or the record is being delivered again
		case !sent.overdue:
			sent.overdue = true
		case sent.repeats >= maxAckRepeats:
			m.endAck(sequence)
		case left > 0 && m.sendAck(sent.record) == nil:
			sent.repeats++
			left--
		}
	}
}

// forgetReusedAcks is called for each arriving record. A broker that has lost data reuses sequences, and an ack that is still owed for
// the lost record must not settle the new record. m.mu must be held.
func (m *member) forgetReusedAcks(meta *metadata) {
	a := &m.order.acks
	if h := m.held[meta.sequence]; h != nil && !h.meta.stored.Equal(meta.stored) {
		if key := a.keys[h.key]; key != nil && key.withheld == h {
			key.withheld = nil
			delete(m.held, meta.sequence)
		}
	}
	if sent := a.unconfirmed[meta.sequence]; sent != nil && !sent.record.meta.stored.Equal(meta.stored) {
		if key := a.keys[sent.record.key]; key.withheld != nil { // the withheld record is newer, and so is lost too
			delete(m.held, key.withheld.meta.sequence)
			key.withheld = nil
		}
		m.endAck(meta.sequence)
	}
}

// awaitWithheldAcks gives withheld acks time to go out, so that their records are not redelivered after a clean shutdown.
func (m *member) awaitWithheldAcks(ctx context.Context) {
	for end := time.Now().Add(confirmationWait); m.withholdsAcks() && m.b.nc.IsConnected() && time.Now().Before(end); {
		if !sleep.For(ctx, time.Millisecond) {
			return
		}
	}
}

func (m *member) withholdsAcks() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.order == nil || m.err != nil {
		return false
	}
	for _, key := range m.order.acks.keys {
		if key.withheld != nil {
			return true
		}
	}
	return false
}
