package kafkabackend

import (
	"context"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// cursor reads one partition for a group, and tracks which records are acked.
type cursor struct {
	assigner *assigner
	reader   *transport.PartitionReader
	fetcher  *transport.Fetcher
	looking  bool
	demand   fetchDemand

	tracker    tracker
	next       int64 // the next offset to be fetched
	endAtStart int64 // end offset at the first fetch, or -1 until then; records before it may be redeliveries
	buf        []bufferedRecord
	dirty      bool
}

// sizeOverhead is the memory that a buffered record needs besides its own bytes.
const sizeOverhead = 64

// bufferedRecord is a fetched record that waits for a consumer with free capacity.
type bufferedRecord struct {
	offset   int64
	size     int
	delivery *backend.Delivery
}

// assignNext gives the first buffered record to a consumer, and reports whether that was possible.
func (c *cursor) assignNext() bool {
	if len(c.buf) == 0 {
		return false
	}
	e := c.buf[0]
	if st := c.tracker.of(e.offset); st == held || st == settled {
		c.drop() // the record was acked or assigned after it was fetched
		return true
	}
	if e.offset >= c.tracker.base+spanLimit {
		return false
	}
	var t recipient
	if c.assigner.group.log.Ordered {
		if t = c.assigner.pickOwner(); t == nil || t.capacity() <= 0 {
			return false
		}
	} else if t = c.assigner.pickRecipient(); t == nil {
		return false
	}
	c.drop()
	p := recordID{c.reader.Index, e.offset}
	c.tracker.set(e.offset, held)
	switch t := t.(type) {
	case *member:
		t.give(p, e.delivery, e.size)
	case *remote:
		c.assigner.grant(t, p, e.delivery.Redelivered)
	}
	return true
}

// drop takes the first record out of the buffer.
func (c *cursor) drop() {
	c.assigner.buffered -= c.buf[0].size
	c.buf[0] = bufferedRecord{}
	c.buf = c.buf[1:]
}

// rewind makes the cursor fetch again, starting at the given offset.
func (c *cursor) rewind(to int64) {
	if to >= c.next {
		return
	}
	c.next = max(to, c.tracker.base)
	for _, e := range c.buf {
		c.assigner.buffered -= e.size
	}
	c.buf = nil
}

func (c *cursor) update(waiting, limit int) {
	if c.assigner.stage != active {
		return
	}
	if c.fetcher == nil {
		c.findLeader()
		return
	}
	w := fetchDemand{offset: c.next, max: clampMax(limit)}
	if w.wants = waiting < limit && c.next < c.tracker.base+spanLimit; w.wants && !c.demand.wants && waiting > limit/2 {
		w.wants = false // resume fetching only once the buffer is half empty
	}
	if w != c.demand {
		c.demand = w
		c.fetcher.Set(c.reader, w.wants, w.offset, w.max)
	}
}

func (c *cursor) close() {
	c.buf = nil
	if c.fetcher != nil {
		c.fetcher.Set(c.reader, false, 0, 0)
		c.fetcher = nil
	}
}

// findLeader looks up the partition's leader in the background, and then fetches from that broker.
func (c *cursor) findLeader() {
	if c.looking {
		return
	}
	c.looking = true
	g, p := c.assigner.group, c.reader.Partition
	g.b.goroutines.Go(func() {
		b := g.b.locate(p, func() bool {
			g.mu.Lock()
			defer g.mu.Unlock()
			return c.assigner.stage != active
		})
		g.mu.Lock()
		defer g.mu.Unlock()
		c.looking = false
		if c.assigner.stage != active {
			return
		}
		if b == nil {
			if g.b.life.Err() == nil {
				g.b.goroutines.Go(func() { g.end(errTopicGone) })
			}
			return
		}
		c.fetcher = b.Fetcher()
		// Create a new reader, because the previous broker's fetcher may still be using the old one under a different lock.
		c.reader = &transport.PartitionReader{Partition: p, Take: c.take}
		c.demand = fetchDemand{}
		c.assigner.update()
	})
}

// take handles the response to a fetch that started at offset.
func (c *cursor) take(f *transport.Fetched, offset int64) {
	g := c.assigner.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if c.assigner.stage != active || c.fetcher == nil {
		return
	}
	if f.Code != 0 {
		c.fetchFailed(f)
		return
	}
	if offset != c.next {
		return // a duplicate response, or one requested before a rewind
	}
	if c.endAtStart < 0 {
		c.endAtStart = f.End
	}
	c.expire(f.Start)
	c.read(f)
	c.assigner.dispatch()
	c.assigner.update()
}

func (c *cursor) fetchFailed(f *transport.Fetched) {
	c.fetcher.Set(c.reader, false, 0, 0)
	c.fetcher = nil
	g := c.assigner.group
	if f.Code == int16(kafka.OffsetOutOfRange) {
		p := c.reader.Partition
		g.b.goroutines.Go(func() { c.outOfRange(p) })
		return
	}
	g.b.cluster.Forget(c.reader.Topic)
	c.findLeader()
}

// outOfRange repositions the cursor when the broker has deleted or lost the next record to read.
func (c *cursor) outOfRange(p transport.Partition) {
	g := c.assigner.group
	ctx, cancel := context.WithTimeout(g.b.life, g.b.config.RequestTimeout)
	defer cancel()
	start, err := g.b.cluster.Offsets(ctx, transport.Earliest, p)
	var end []int64
	if err == nil {
		end, err = g.b.cluster.Offsets(ctx, transport.Latest, p)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if c.assigner.stage != active {
		return
	}
	if err == nil {
		c.expire(start[0])
		// Our offset is beyond the partition's end, so Kafka lost records, for example in an unclean election. Reread from the start,
		// because new records may reuse the lost offsets.
		if c.next > end[0] {
			g.b.config.Logger.Warn("kafka: the broker lost records; reading from the first one",
				"topic", c.reader.Topic, "partition", c.reader.Index, "position", c.next, "end", end[0])
			c.tracker = tracker{base: start[0]}
			c.rewind(start[0])
			c.dirty = true
			c.assigner.markDirty()
		}
	}
	c.findLeader()
}

// expire skips the records before start, which the broker has deleted, and reports the unacked ones as lost.
func (c *cursor) expire(start int64) {
	if start <= c.tracker.base {
		return
	}
	n := c.tracker.skip(start)
	c.markDirty()
	if c.next < start {
		c.next = start
	}
	for len(c.buf) > 0 && c.buf[0].offset < start {
		c.assigner.buffered -= c.buf[0].size
		c.buf = c.buf[1:]
	}
	if n > 0 {
		c.assigner.group.b.lost(c.assigner.group, c.reader.Index, n)
	}
}

func (c *cursor) read(f *transport.Fetched) {
	g := c.assigner.group
	r := f.Batches()
	for r.Next() {
		var w transport.Record
		from := max(c.next, r.First)
		for r.Record(&w) {
			if w.Offset < from {
				continue
			}
			c.settleGap(from, w.Offset)
			from = w.Offset + 1
			if r.Control || r.Aborted {
				c.settleGap(w.Offset, from)
				continue
			}
			if st := c.tracker.of(w.Offset); st == waiting || st == again {
				c.add(&w, st == again || w.Offset < c.endAtStart)
			}
		}
		if r.Err != nil {
			break
		}
		c.settleGap(from, r.Last+1)
		c.next = max(c.next, r.Last+1)
	}
	if r.Err != nil {
		g.b.config.Logger.Error("kafka: unreadable records", "topic", c.reader.Topic, "partition", c.reader.Index, "error", r.Err)
	}
}

func (c *cursor) add(w *transport.Record, redelivered bool) {
	e := bufferedRecord{offset: w.Offset, delivery: newDelivery(c.assigner.group.log, recordID{c.reader.Index, w.Offset}, w)}
	e.delivery.Redelivered = redelivered
	e.size = e.delivery.Size() + sizeOverhead
	c.buf = append(c.buf, e)
	c.assigner.buffered += e.size
}

// settleGap acks the offsets in [from, to), which no consumer will ever see, such as transaction markers and aborted records.
func (c *cursor) settleGap(from, to int64) {
	for o := from; o < to; o++ {
		if c.tracker.set(o, settled) {
			c.markDirty()
		}
	}
}

func (c *cursor) markDirty() {
	c.dirty = true
	c.assigner.markDirty()
}

func newDelivery(l *logEntry, p recordID, w *transport.Record) *backend.Delivery {
	d := &backend.Delivery{
		Incarnation: backend.Incarnation(l.Incarnation), Partition: p.partition, Offset: uint64(p.offset),
		Stored: time.UnixMilli(w.Timestamp),
	}
	transport.DecodeEvent(w, &d.Record)
	return d
}
