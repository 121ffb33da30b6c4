package natsbackend

import (
	"sync"
	"time"
)

// In a cluster, the messages that reach a leader together share one Raft entry, and so one write and sync on each replica. Under
// load, publishes and acks are therefore sent in batches. A message that comes alone is sent at once.

const (
	// maxPublishDelay limits how long a batch waits for the previous batch, whose confirmation may never come.
	maxPublishDelay = 25 * time.Millisecond
	// maxAckDelay limits how long an ack waits for more acks. If the process dies meanwhile, the record is delivered again.
	maxAckDelay = 10 * time.Millisecond
	// A record whose ack we delay still counts against the subscription's limit of unacked records. So we send the delayed acks as soon as
	// they take up 1/delayedAckShare of that limit.
	delayedAckShare = 8
)

// publishBatches holds a stream's publishes back while the previous batch is being replicated.
type publishBatches struct {
	mu        sync.Mutex
	gathering chan struct{} // closed when the next batch may be sent; nil if no publish is waiting
	confirmed chan struct{} // closed when the first publish of the latest batch has ended
}

// await blocks until the caller may publish. The caller must call done when its publish has ended.
func (p *publishBatches) await() (done func()) {
	p.mu.Lock()
	if batch := p.gathering; batch != nil {
		p.mu.Unlock()
		<-batch
		return func() {}
	}
	previous, batch, confirmed := p.confirmed, make(chan struct{}), make(chan struct{})
	p.gathering, p.confirmed = batch, confirmed
	p.mu.Unlock()
	if previous != nil {
		select {
		case <-previous:
		case <-time.After(maxPublishDelay):
		}
	}
	p.mu.Lock()
	p.gathering = nil
	p.mu.Unlock()
	close(batch)
	return func() { close(confirmed) }
}

// settleInBatch acks a record after a short delay, so that several acks go out together. During the delay, the server still counts the
// record as unacked. That would mislead the readers of side logs and ordered logs, so those are acked at once. m.mu must be held.
func (m *member) settleInBatch(h *holding) {
	if m.b.config.Replicas == 1 || m.entry.Of != "" || m.order != nil {
		m.settle(h)
		return
	}
	h.acked, m.delayedAcks = true, append(m.delayedAcks, h)
	m.markForTrim(h)
	switch n := len(m.delayedAcks); {
	case n >= min(len(m.held), m.window/delayedAckShare):
		m.sendDelayedAcks()
	case n == 1:
		time.AfterFunc(maxAckDelay, func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.sendDelayedAcks()
			m.ask()
		})
	}
}

// sendDelayedAcks ends the current batch of acks. m.mu must be held.
func (m *member) sendDelayedAcks() {
	for _, h := range m.delayedAcks {
		if m.held[h.meta.sequence] == h { // skip acks that were already sent, for example by Close
			m.settle(h)
		}
	}
	m.delayedAcks = nil
}
