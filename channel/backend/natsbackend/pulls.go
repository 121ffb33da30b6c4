package natsbackend

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

const (
	// A pull request expires after pullExpires at the latest. Until then it draws records, even if its process has fallen silent. A request
	// without any answer for pullSilence is presumed lost, which happens when another node of the cluster fails.
	pullExpires = 15 * time.Second
	pullSilence = pullExpires + 5*time.Second
	// An embedded server falls silent only with its process, so requests last longer there, and get heartbeats.
	embeddedPullExpires   = 2 * time.Minute
	embeddedPullHeartbeat = 30 * time.Second
	embeddedPullSilence   = 2*embeddedPullHeartbeat + 10*time.Second
	// pullEnding is how long after the end of a request its last records may still arrive.
	pullEnding = 2 * time.Second
	// pullLargeExpires is the timeout of a pull request for an oversized record. It can be short, because the record is already stored.
	pullLargeExpires = time.Second
	// pullPause is the delay before a failed pull request is retried.
	pullPause = 250 * time.Millisecond
)

// maxPulls is the number of open pull requests per member. With two, the broker can serve one while the other is being replaced.
const maxPulls = 2

// pulls tracks a member's open pull requests, which the broker serves round-robin. It is guarded by member.mu.
type pulls struct {
	nc         *nats.Conn // the connection that has the member's inbox
	reconnects uint64     // how often nc had reconnected when the inbox was made

	open  []pull
	asked int // records still expected, summed over all open requests
	last  uint64
	// credit is how many more bytes the broker may send before the byte limits of all open pull requests are used up.
	credit    int
	forgotten uint64 // the field "credit" no longer includes the requests up to this ID
	// oversize is true if the next record exceeds a request's byte limit, and must be fetched alone without a limit.
	oversize bool
	queued   bool // a goroutine is waiting on the semaphore Backend.large
	notUntil time.Time
}

// pull is one pull request. It tracks how many records and bytes the broker may still send.
type pull struct {
	id          uint64
	batch, left int
	bytes       int
	large       bool
	ending      bool // the broker has ended the request, but records may still be in flight
	alive       time.Time
}

// received counts an arriving record against the oldest open pull request. It returns true if that request was for an oversized record. The
// caller then owns the request's slot in the Backend.large semaphore, and must release it.
func (d *pulls) received(size int, now time.Time) (large bool) {
	if len(d.open) == 0 || !d.open[0].large {
		defer d.spend(size)
	}
	if len(d.open) == 0 {
		return false
	}
	p := &d.open[0]
	p.left--
	p.bytes -= size
	d.asked--
	p.alive = now
	if p.left > 0 {
		return false
	}
	large = p.large
	d.open = d.open[1:]
	return large
}

// spend subtracts from the bytes that the broker may still send us. Call it for bytes received, and for bytes that the broker reports as
// unused. All pull requests share one count, because a record does not say which request it answers.
func (d *pulls) spend(bytes int) {
	if d.credit == 0 {
		return
	}
	if d.credit = max(0, d.credit-bytes); d.credit > 0 {
		return
	}
	// The open requests have used up their bytes. Drop them, because the broker sends no notice when a byte limit is met exactly.
	if d.forgotten = d.last; len(d.open) > 0 && !d.open[0].large {
		d.open, d.asked = nil, 0
	}
}

// ended handles the broker's notice that a pull request ended with the given number of records unsent. In a cluster, that notice can
// overtake records that were sent. So the request stays open until they arrive.
func (d *pulls) ended(id uint64, undelivered int, now time.Time) (p pull, known, ended bool) {
	for i := range d.open {
		if d.open[i].id != id {
			continue
		}
		p = d.open[i]
		undelivered = max(0, min(undelivered, p.left))
		d.asked -= undelivered
		if p.left == undelivered {
			d.open = append(d.open[:i:i], d.open[i+1:]...)
			return p, true, true
		}
		d.open[i].left -= undelivered
		d.open[i].alive, d.open[i].ending = now, true
		return p, true, false
	}
	return pull{}, false, false
}

// forget discards the local state of all open pull requests. m.mu must be held.
func (m *member) forget() {
	for i := range m.pulls.open {
		if m.pulls.open[i].large {
			<-m.b.large
		}
	}
	m.pulls.open, m.pulls.asked, m.pulls.credit = nil, 0, 0
	m.pulls.forgotten = m.pulls.last
}

// expire gives up on stuck pull requests. If the oldest one gets no answer, all are presumed lost.
func (m *member) expire(now time.Time) {
	// The broker may have ended a request while we still expect records for it. Those may never come: records carry no request ID, so we
	// may already have counted them against another request. Drop such a request after pullEnding.
	d := &m.pulls
	for i := 0; i < len(d.open); i++ {
		if p := d.open[i]; p.ending && now.Sub(p.alive) > pullEnding {
			if d.asked -= p.left; p.large {
				<-m.b.large
			}
			d.open = append(d.open[:i:i], d.open[i+1:]...)
			i--
		}
	}
	silence := pullSilence
	if m.b.config.Server != nil {
		silence = embeddedPullSilence
	}
	if p := m.pulls.open; len(p) > 0 && now.Sub(p[0].alive) > silence {
		m.forget()
	}
}

// ask requests more records, if the limits on unacked records (m.window) and buffered bytes (m.buffer) allow it. m.mu must be held.
func (m *member) ask() {
	if m.err != nil || m.inbox == "" || m.order != nil && !m.order.mayDeliver() {
		return
	}
	d := &m.pulls
	free := m.window - len(m.held) - d.asked
	if free <= 0 || len(d.open) >= maxPulls || !d.notUntil.IsZero() && time.Now().Before(d.notUntil) {
		return
	}
	if d.oversize {
		m.askLarge()
		return
	}
	half := m.buffer / maxPulls
	switch len(d.open) {
	case 0:
		// Avoid a tiny request while there are still buffered records.
		if free < m.window/8 && len(m.ready) > 0 {
			return
		}
		if m.readyBytes+half > m.buffer && m.readyBytes > 0 {
			return // the buffer is too full
		}
		m.pull(pull{batch: (free + 1) / 2, bytes: half})
	case 1:
		// Avoid many small requests: send a second one only when the first has brought half of its records or bytes.
		p := &d.open[0]
		if (p.left > p.batch/2 && p.bytes > half/2) || free < m.window/8 {
			return
		}
		if m.readyBytes+max(0, p.bytes)+half > m.buffer {
			return
		}
		m.pull(pull{batch: free, bytes: half})
	}
}

// askLarge requests one record that is too large for the buffer. All subscribers share a few slots for such records. A record that nobody
// reads would block its slot, so askLarge does nothing unless a Receive is already waiting.
func (m *member) askLarge() {
	if m.waiting == 0 || len(m.pulls.open) > 0 || m.pulls.queued {
		return
	}
	select {
	case m.b.large <- struct{}{}:
		m.pullLarge()
	default:
		m.pulls.queued = m.b.spawn(m.queueLarge)
	}
}

func (m *member) queueLarge() {
	select {
	case m.b.large <- struct{}{}:
	case <-m.b.ctx.Done():
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.pulls.queued = false
	if m.err != nil || m.waiting == 0 || len(m.pulls.open) > 0 || m.order != nil && !m.order.mayDeliver() {
		<-m.b.large
		m.ask()
		return
	}
	m.pullLarge()
}

// pullLarge requests one oversized record. The request expires soon, because another subscriber may get the record first and leave us
// waiting. The caller must have acquired the Backend.large semaphore.
func (m *member) pullLarge() {
	m.pulls.oversize = false
	if !m.pull(pull{batch: 1, large: true}) {
		<-m.b.large
		m.pulls.oversize = true
	}
}

// returnLarge runs periodically, and looks for oversized records that have sat unread since its previous run. That can happen when a
// Receive is canceled. Each such record holds a slot of the Backend.large semaphore that other subscribers need, so returnLarge frees the
// slot. m.mu must be held.
func (m *member) returnLarge() {
	if m.waiting > 0 {
		return
	}
	kept := m.ready[:0]
	for _, h := range m.ready {
		switch {
		case !h.large || !h.idle:
			h.idle = h.large
		case m.order != nil:
			m.freeLarge(h) // free the slot but do not nack: a nack could let later records overtake this one
		default:
			_ = m.b.nc.Publish(h.reply, nak)
			m.readyBytes -= len(h.msg.Data)
			m.freeLarge(h)
			delete(m.held, h.meta.sequence)
			m.pulls.oversize = true
			continue
		}
		kept = append(kept, h)
	}
	clear(m.ready[len(kept):])
	m.ready = kept
}

// pull sends the pull request p and tracks it as open. It returns false if sending fails.
func (m *member) pull(p pull) bool {
	d := &m.pulls
	d.last++
	p.id, p.left, p.alive = d.last, p.batch, time.Now()
	expires, heartbeat := min(pullExpires, m.beforeRedelivery()), time.Duration(0)
	switch {
	case p.large:
		expires = pullLargeExpires
	case m.b.config.Server != nil:
		expires, heartbeat = embeddedPullExpires, embeddedPullHeartbeat
	case m.order != nil:
		// Make the request expire before our lease does. If this process hangs, the request would otherwise keep drawing records that the
		// next leader needs.
		expires = min(expires, m.order.lease.ttl/2)
	}
	if !m.request(p.id, p.batch, p.bytes, expires, heartbeat) {
		d.notUntil = time.Now().Add(pullPause)
		return false
	}
	d.open = append(d.open, p)
	d.asked += p.batch
	d.credit += p.bytes
	return true
}

// beforeRedelivery returns how long a new pull request may last so that it expires before the broker redelivers any record of this member.
// If this process fell silent, the request would otherwise draw that record again, and hold it up for a second AckWait.
func (m *member) beforeRedelivery() time.Duration {
	if len(m.held) > 0 {
		return m.b.config.AckWait / 2 // the last progress report for a held record can be almost that old: see tend
	}
	return m.b.config.AckWait * 9 / 10 // as long as possible, because hosted servers charge for an idle member's traffic
}

// request sends a pull request (NATS ADR-13).
func (m *member) request(id uint64, batch, maxBytes int, expires, heartbeat time.Duration) bool {
	if m.stopping != nil {
		return false
	}
	// A node that has fallen silent still claims the old inbox, and would draw records until the request expires. The handler of the
	// reconnect makes a new inbox.
	if m.pulls.nc.Stats().Reconnects != m.pulls.reconnects {
		return false
	}
	var buf [160]byte
	q := strconv.AppendInt(append(buf[:0], `{"batch":`...), int64(batch), 10)
	if maxBytes > 0 {
		q = strconv.AppendInt(append(q, `,"max_bytes":`...), int64(maxBytes), 10)
	}
	q = strconv.AppendInt(append(q, `,"expires":`...), int64(expires), 10)
	if heartbeat > 0 {
		q = strconv.AppendInt(append(q, `,"idle_heartbeat":`...), int64(heartbeat), 10)
	}
	q = append(q, '}')
	return m.pulls.nc.PublishRequest(m.b.next+m.stream+"."+m.consumer,
		m.inbox+strconv.FormatUint(id, 36), q) == nil
}

// status handles the broker's status message about a pull request. m.mu must be held.
func (m *member) status(msg *nats.Msg) {
	id, err := strconv.ParseUint(strings.TrimPrefix(msg.Subject, m.inbox), 36, 64)
	if err != nil || m.err != nil {
		return
	}
	code, text := msg.Header.Get("Status"), msg.Header.Get("Description")
	if code == "100" {
		for i := range m.pulls.open {
			m.pulls.open[i].alive = time.Now()
		}
		return
	}
	undelivered, err := strconv.Atoi(msg.Header.Get("Nats-Pending-Messages"))
	// The broker has ended the request, and says how many of the requested records it did not send. In a cluster, the others may still be
	// on their way. On a single server, or if the header is missing, expect no more records.
	if err != nil || m.b.config.Replicas == 1 {
		undelivered = math.MaxInt
	}
	p, known, ended := m.pulls.ended(id, undelivered, time.Now())
	if ended && p.large {
		<-m.b.large
	}
	unused, err := strconv.Atoi(msg.Header.Get("Nats-Pending-Bytes"))
	if err != nil {
		unused = max(0, p.bytes)
	}
	if id > m.pulls.forgotten {
		m.pulls.spend(unused)
	}
	switch {
	case code == "404" || code == "408":
		// Nothing to do: there were no records (404), or the request expired (408).
	case strings.Contains(text, "Exceeds MaxBytes"):
		// The next record did not fit into the request's byte limit. If the whole limit was still unused, the record is too large for any
		// normal request, and must be fetched without a limit.
		m.pulls.oversize = known && msg.Header.Get("Nats-Pending-Bytes") == strconv.Itoa(m.buffer/maxPulls)
	case strings.Contains(text, "Batch Completed"):
	default:
		// The pull failed for another reason: an election, an outage or a deleted consumer. Back off, and check that the consumer still
		// exists.
		m.pulls.notUntil = time.Now().Add(pullPause)
		if !m.verifying {
			m.verifying = m.b.spawn(m.verify)
		}
	}
	if m.order != nil && m.order.phase.Load() == recovering {
		m.order.nudge()
	}
	m.ask()
}

// proveAfter is how long a subscriber waits for a response to its first pull request before it checks that its consumer exists.
const proveAfter = 3 * time.Second

// prove checks whether the consumer still exists when our first pull request goes unanswered. It may have been deleted just before the
// request arrived. The caller must hold m.mu.
func (m *member) prove(now time.Time) {
	if !m.unproven.IsZero() && now.Sub(m.unproven) > proveAfter && !m.verifying {
		m.unproven = time.Time{}
		m.verifying = m.b.spawn(m.verify)
	}
}

// verify ends the subscription if its consumer was deleted. It retries until it gets a definite answer, because nothing else
// would reveal the deletion: pull requests to a deleted consumer just go unanswered.
func (m *member) verify() {
	for {
		_, err := m.b.groupInfo(m.b.ctx, &m.entry, m.consumer, m.group)
		if errors.Is(err, backend.ErrNotFound) {
			m.end(err)
			return
		}
		if err == nil || !sleep.For(m.b.ctx, pullPause) {
			break
		}
	}
	m.mu.Lock()
	m.verifying = false
	m.mu.Unlock()
}
