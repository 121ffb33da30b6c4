package kafkabackend

import (
	"context"
	"slices"

	"github.com/segmentio/kafka-go"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// grantReader fetches records for one of our subscriptions when another process leads the consumer group. The leader decides which records
// the subscription gets, but sends us only their offsets (a grant).
type grantReader struct {
	m       *member
	reader  *transport.PartitionReader
	fetcher *transport.Fetcher
	waiting []int64 // sorted offsets still to fetch
	again   map[int64]bool
	looking bool
	stopped bool
	demand  fetchDemand
}

// fetchDemand holds the arguments of the last call to Fetcher.Set: whether to fetch, from which offset, and how many bytes.
type fetchDemand struct {
	wants  bool
	offset int64
	max    int32
}

// grant starts fetching the records that the group's leader has assigned to this member.
func (m *member) grant(p int32, offsets []int64, again bool) {
	r := m.readers[p]
	if r == nil {
		r = &grantReader{m: m, again: make(map[int64]bool)}
		r.reader = &transport.PartitionReader{Partition: transport.Partition{Topic: m.group.log.Topic, Index: p}, Take: r.take}
		m.readers[p] = r
	}
	for _, o := range offsets {
		at := recordID{p, o}
		if m.held[at] != nil {
			continue
		}
		m.held[at] = &hold{m: m, recordID: at}
		r.waiting = append(r.waiting, o)
		if again {
			r.again[o] = true
		}
	}
	slices.Sort(r.waiting)
	r.update()
}

func (r *grantReader) update() {
	if r.stopped {
		return
	}
	if r.fetcher == nil {
		r.findLeader()
		return
	}
	var w fetchDemand
	if len(r.waiting) > 0 {
		w = fetchDemand{r.m.bytes == 0 || r.m.bytes < r.m.buffer, r.waiting[0], clampMax(r.m.buffer)}
	}
	if w != r.demand {
		r.demand = w
		r.fetcher.Set(r.reader, w.wants, w.offset, w.max)
	}
}

// findLeader looks up the partition's leader in the background, and then fetches from that broker.
func (r *grantReader) findLeader() {
	if r.looking {
		return
	}
	r.looking = true
	g, p := r.m.group, r.reader.Partition
	g.b.goroutines.Go(func() {
		b := g.b.locate(p, func() bool {
			g.mu.Lock()
			defer g.mu.Unlock()
			return r.stopped
		})
		g.mu.Lock()
		defer g.mu.Unlock()
		r.looking = false
		if b != nil && !r.stopped {
			r.fetcher = b.Fetcher()
			// Create a new reader, because the previous broker's fetcher may still be using the old one.
			r.reader = &transport.PartitionReader{Partition: p, Take: r.take}
			r.demand = fetchDemand{}
			r.update()
		}
	})
}

func (r *grantReader) stop() {
	r.stopped = true
	if r.fetcher != nil {
		r.fetcher.Set(r.reader, false, 0, 0)
	}
}

func (r *grantReader) take(f *transport.Fetched, offset int64) {
	g := r.m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if r.stopped || len(r.waiting) == 0 {
		return
	}
	if f.Code != 0 {
		if r.fetcher != nil {
			r.fetcher.Set(r.reader, false, 0, 0)
		}
		r.fetcher = nil
		if f.Code == int16(kafka.OffsetOutOfRange) {
			r.outOfRange()
			return
		}
		g.b.cluster.Forget(r.reader.Topic)
		r.findLeader()
		return
	}
	if offset != r.waiting[0] {
		return
	}
	b := transport.ReadBatches(f.Records)
	for b.Next() {
		var w transport.Record
		for b.Record(&w) && len(r.waiting) > 0 {
			r.expire(w.Offset)
			if len(r.waiting) > 0 && r.waiting[0] == w.Offset && !b.Control {
				r.deliver(&w)
			}
		}
		if b.Err == nil {
			r.expire(b.Last + 1)
		}
	}
	if b.Err != nil {
		g.b.config.Logger.Error("kafka: unreadable records", "topic", r.reader.Topic, "partition", r.reader.Index, "error", b.Err)
	}
	r.update()
}

// outOfRange handles an OffsetOutOfRange error: it skips the assigned records that the broker has deleted, and resumes fetching.
// It queries the partition's start offset, because the error does not include it.
func (r *grantReader) outOfRange() {
	r.looking = true
	g, p := r.m.group, r.reader.Partition
	g.b.goroutines.Go(func() {
		ctx, cancel := context.WithTimeout(g.b.life, g.b.config.RequestTimeout)
		defer cancel()
		start, err := g.b.cluster.Offsets(ctx, transport.Earliest, p)
		g.mu.Lock()
		defer g.mu.Unlock()
		if r.looking = false; r.stopped {
			return
		}
		if err == nil {
			r.expire(start[0])
		}
		r.findLeader()
	})
}

// expire stops waiting for records before the given offset, because Kafka has deleted them. It reports them as lost, and acks them.
func (r *grantReader) expire(before int64) {
	for len(r.waiting) > 0 && r.waiting[0] < before {
		p := recordID{r.reader.Index, r.waiting[0]}
		r.waiting = r.waiting[1:]
		delete(r.again, p.offset)
		if r.m.held[p] != nil {
			r.m.group.b.lost(r.m.group, p.partition, 1)
			delete(r.m.held, p)
			r.m.group.ack(r.m, p)
		}
	}
}

func (r *grantReader) deliver(w *transport.Record) {
	p := recordID{r.reader.Index, w.Offset}
	r.waiting = r.waiting[1:]
	again := r.again[w.Offset]
	delete(r.again, w.Offset)
	if h := r.m.held[p]; h != nil {
		h.delivery = newDelivery(r.m.group.log, p, w)
		h.delivery.Redelivered = again
		h.delivery.Token = h
		h.size = h.delivery.Size() + sizeOverhead
		r.m.push(h)
	}
}

func clampMax(n int) int32 { return int32(min(max(n, 1), 1<<20)) }
