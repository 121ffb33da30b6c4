package natsbackend

import (
	"math"
	"time"
)

const (
	// A subscriber remembers its recent acks, so that it can recognize redeliveries. Normally it forgets them after a while. If it has
	// fewAcks or more, or its log is ordered, it asks the server, and forgets only the acks that the server has processed.
	fewAcks = 256
	// maxRecentAcks limits the entries in each of the two maps of recentAcks.
	maxRecentAcks = 1 << 19
)

// recentAcks remembers acks until the server has processed them. An ack can be lost with the connection, race with a redelivery,
// or be delayed because the server syncs each one (sync_interval: always). If the server redelivers such a record, the member
// acks it again instead of returning it from Receive.
//
// The maps go from a record's sequence to its timestamp. The timestamp must match too, because a server that has lost data reuses
// sequences.
type recentAcks struct{ young, old map[uint64]int64 }

func (r *recentAcks) add(m *metadata) {
	if len(r.young) >= maxRecentAcks {
		r.turn()
	}
	if r.young == nil {
		r.young = make(map[uint64]int64)
	}
	r.young[m.sequence] = m.stored.UnixNano()
}

func (r *recentAcks) has(m *metadata) bool {
	at, ok := r.young[m.sequence]
	if !ok {
		at, ok = r.old[m.sequence]
	}
	return ok && at == m.stored.UnixNano()
}

func (r *recentAcks) len() int { return len(r.young) + len(r.old) }

// turn rotates the two maps and drops the older one, so an ack is forgotten after two calls.
func (r *recentAcks) turn() { r.young, r.old = nil, r.young }

// settled forgets the acks up to the server's ack floor.
func (r *recentAcks) settled(floor uint64) {
	for _, acks := range []map[uint64]int64{r.young, r.old} {
		for sequence := range acks {
			if sequence <= floor {
				delete(acks, sequence)
			}
		}
	}
	if r.len() == 0 {
		*r = recentAcks{} // release the maps, which may have grown large
	}
}

// forgetAcks forgets the acks that the server has processed by now. It is called periodically while connected. m.mu must be held.
func (m *member) forgetAcks(now time.Time) {
	r := &m.recentAcks
	if r.len() == 0 || now.Sub(m.turned) <= m.b.config.AckWait || m.asking {
		return
	}
	m.turned = now
	// A slow server can redeliver an acked record at any later time. In an ordered log, that record would follow newer records of its key.
	if r.len() >= fewAcks || m.order != nil {
		m.asking = m.b.spawn(m.askSettled)
		return
	}
	var floor uint64
	for sequence := range r.old {
		floor = max(floor, sequence)
	}
	m.b.acks.settled(m.consumer, floor)
	r.turn()
}

// askSettled asks the server up to which sequence it has processed all acks, so that we can forget those acks. The answer is applied only
// on the next call, to give the server time to write the acks to disk.
func (m *member) askSettled() {
	i, err := m.b.consumerInfo(m.b.ctx, m.entry.shard, m.consumer)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.asking = false
	if err != nil {
		return
	}
	m.recentAcks.settled(m.floor)
	m.b.acks.settled(m.consumer, m.floor)
	m.floor = i.AckFloor.Stream
}

// forgetConsumer drops this process's state for a deleted consumer.
func (b *Backend) forgetConsumer(name string) {
	b.late.dropConsumer(name)
	b.consumers.forget(name)
	b.acks.take(name)
	b.acks.settled(name, math.MaxUint64)
}
