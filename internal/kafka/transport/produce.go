package transport

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"
	"github.com/segmentio/kafka-go/protocol/produce"
	"github.com/segmentio/kafka-go/protocol/rawproduce"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

const (
	// produceLanes is the maximum number of produce requests in flight per broker.
	produceLanes = 2
	// MaxBatchBytes limits the size of a batch, and requestBytes that of a request. A single large record may exceed both. Azure
	// Event Hubs closes the connection if a request exceeds 1,046,528 bytes.
	MaxBatchBytes = 256 << 10
	requestBytes  = 1_000_000
	// partitionOverhead is the maximum framing per partition in a request: topic name, length fields and batch header.
	partitionOverhead = 249 + 32 + BatchHeaderBytes
	// recordOverhead is the maximum encoding overhead of a record in a batch, in bytes.
	recordOverhead = 64
)

// pendingWrite is a record or a complete batch that is queued for a partition. The goroutine that dequeues it must close done
// exactly once.
type pendingWrite struct {
	Partition
	record *backend.Record // an event to encode; nil if batch is set
	batch  []byte          // an encoded batch; nil if record is set
	null   bool            // empty data is written as a null value
	size   int
	alone  bool   // must be the only record of its batch
	sent   func() // nil unless the record is pipelined; see backend.Pipelined
	turn   *backend.Turn

	offset int64
	time   int64 // the broker's append time, if the topic uses LogAppendTime
	err    error
	done   chan struct{}

	// mu is held while the producer encodes the record, so that a cancelled caller cannot return and reuse the record meanwhile.
	mu   sync.Mutex
	gone bool // the caller has stopped waiting
}

func (w *pendingWrite) isPipelined() bool { return w.sent != nil || w.turn != nil }

// producer sends records to one broker. While produceLanes requests are in flight, records queue up and then share a request.
type producer struct {
	b       *Broker
	timeout time.Duration

	mu      sync.Mutex
	waiting []*pendingWrite
	lanes   int // number of running work goroutines
	closed  bool
	// pipelined is the request in flight that has pipelined records. A second request would use another connection, and could overtake it.
	pipelined *produceRequest
	spare     [][]byte
	links     []*link
}

func (p *producer) add(w *pendingWrite) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		w.err = backend.ErrClosed
		close(w.done)
		return
	}
	p.waiting = append(p.waiting, w)
	if p.lanes < produceLanes && (p.lanes == 0 || len(p.waiting) > 1) {
		p.lanes++
		p.b.c.goroutines.Go(p.work)
	}
}

// produceRequest holds the batches of one request.
type produceRequest struct {
	buf     []byte
	batches []partitionBatch
}

type partitionBatch struct {
	Partition
	writes   []*pendingWrite
	from, to int // range of produceRequest.buf that holds the size prefix and the batch
}

func (p *producer) work() {
	for {
		l := p.take()
		if l == nil {
			return
		}
		p.encode(l)
		p.send(l)
		p.recycle(l)
	}
}

// take builds the next request, with at most one batch per partition, as brokers require. Records that do not fit stay queued, in
// order.
func (p *producer) take() *produceRequest {
	p.mu.Lock()
	defer p.mu.Unlock()
	held := func(w *pendingWrite) bool { return w.isPipelined() && p.pipelined != nil }
	if !slices.ContainsFunc(p.waiting, func(w *pendingWrite) bool { return !held(w) }) {
		p.lanes--
		return nil
	}
	l := &produceRequest{}
	at := make(map[Partition]int, 4)
	sizes := make(map[Partition]int, 4)
	total, pipelined := 0, p.pipelined
	rest := p.waiting[:0]
	for _, w := range p.waiting {
		if held(w) {
			rest = append(rest, w)
			continue
		}
		size, begun := sizes[w.Partition]
		full := begun && (w.alone || w.batch != nil || size+w.size > MaxBatchBytes || size < 0)
		takes := w.size
		if !begun {
			takes += partitionOverhead
		}
		if full || (total > 0 && total+takes > requestBytes) {
			sizes[w.Partition] = -1 // later records of this partition must wait too, to keep the order
			if !begun {
				at[w.Partition] = -1
			}
			rest = append(rest, w)
			continue
		}
		i, ok := at[w.Partition]
		if !ok {
			i = len(l.batches)
			at[w.Partition] = i
			l.batches = append(l.batches, partitionBatch{Partition: w.Partition})
		}
		l.batches[i].writes = append(l.batches[i].writes, w)
		if w.isPipelined() {
			pipelined = l
		}
		if total += takes; w.alone || w.batch != nil {
			sizes[w.Partition] = -1
		} else {
			sizes[w.Partition] = size + w.size
		}
	}
	clear(p.waiting[len(rest):])
	p.waiting, p.pipelined = rest, pipelined
	if n := len(p.spare); n > 0 {
		l.buf, p.spare = p.spare[n-1][:0], p.spare[:n-1]
	}
	return l
}

// encode copies the records into the request's buffer. After that, the publishers may reuse them.
func (p *producer) encode(l *produceRequest) {
	now := time.Now().UnixMilli()
	for i := range l.batches {
		part := &l.batches[i]
		part.from = len(l.buf)
		l.buf = append(l.buf, 0, 0, 0, 0) // the batch's size
		kept := part.writes[:0]
		for _, w := range part.writes {
			if !w.turn.IsDue() {
				w.err = backend.ErrOutOfTurn
				close(w.done)
				continue
			}
			if !w.take() {
				continue // the caller has stopped waiting
			}
			if w.batch != nil {
				l.buf = append(l.buf, w.batch...)
			} else {
				if len(kept) == 0 {
					l.buf = BeginBatch(l.buf)
				}
				l.buf = appendEvent(l.buf, len(kept), w.record, w.null)
			}
			w.release()
			kept = append(kept, w)
		}
		if part.writes = kept; len(kept) == 0 {
			l.buf = l.buf[:part.from]
		} else {
			if kept[0].batch == nil {
				l.buf = p.b.c.compress(l.buf, part.from+4)
				EndBatch(l.buf, part.from+4, len(kept), now)
			}
			binary.BigEndian.PutUint32(l.buf[part.from:], uint32(len(l.buf)-part.from-4))
		}
		part.to = len(l.buf)
	}
}

// take locks the record so that the producer can encode it. It returns false, without the lock, if the publisher has given up.
func (w *pendingWrite) take() bool {
	w.mu.Lock()
	if w.gone {
		w.mu.Unlock()
		return false
	}
	return true // w.mu stays locked until release
}

func (w *pendingWrite) release() { w.mu.Unlock() }

// leave marks the write as abandoned by its caller. After it returns, the producer no longer reads the record.
func (w *pendingWrite) leave() {
	w.mu.Lock()
	w.gone = true
	w.mu.Unlock()
}

func (p *producer) send(l *produceRequest) {
	r := &rawproduce.Request{Acks: -1, Timeout: int32(p.timeout.Milliseconds())}
	topics := make(map[string]int, len(l.batches))
	for i := range l.batches {
		part := &l.batches[i]
		if part.from == part.to {
			continue
		}
		t, ok := topics[part.Topic]
		if !ok {
			t = len(r.Topics)
			topics[part.Topic] = t
			r.Topics = append(r.Topics, rawproduce.RequestTopic{Topic: part.Topic})
		}
		r.Topics[t].Partitions = append(r.Topics[t].Partitions, rawproduce.RequestPartition{
			Partition: part.Index,
			RecordSet: protocol.RawRecordSet{Reader: bytes.NewReader(l.buf[part.from:part.to])},
		})
	}
	if len(r.Topics) == 0 {
		return
	}
	result, err := p.exchange(r)
	for i := range l.batches {
		part := &l.batches[i]
		s, ok := result[part.Partition]
		switch e := ErrorOf(s.ErrorCode); {
		case err != nil:
			part.answer(s, err)
		case !ok:
			part.answer(s, fmt.Errorf("no confirmation: %w", backend.ErrUnavailable))
		case s.ErrorCode == int16(kafka.MessageSizeTooLarge) && len(part.writes) > 1:
			p.again(part) // retry the records one by one, since some may fit
		default:
			if e != nil && s.ErrorMessage != "" {
				e = fmt.Errorf("%s: %w", s.ErrorMessage, e)
			}
			part.answer(s, e)
		}
	}
}

func (part *partitionBatch) answer(s produce.ResponsePartition, err error) {
	for i, w := range part.writes {
		w.offset, w.time, w.err = s.BaseOffset+int64(i), s.LogAppendTime, err
		w.turn.Note(err)
		close(w.done)
	}
}

func (p *producer) again(part *partitionBatch) {
	for _, w := range part.writes {
		w.alone = true
		w.turn.Note(backend.ErrTooLarge)
		w.mu.Lock()
		gone := w.gone
		w.mu.Unlock()
		if gone {
			close(w.done)
			continue
		}
		p.add(w)
	}
}

func (p *producer) exchange(r *rawproduce.Request) (map[Partition]produce.ResponsePartition, error) {
	ctx, cancel := context.WithTimeoutCause(p.b.c.life, p.timeout, fmt.Errorf("no confirmation within %v", p.timeout))
	defer cancel()
	link, err := p.link(ctx)
	if err != nil {
		p.b.c.brokerLost(p.b)
		return nil, fmt.Errorf("store: %w", err)
	}
	answer, err := link.roundTrip(ctx, r)
	if err != nil {
		p.b.c.brokerLost(p.b)
		return nil, fmt.Errorf("store: %w", err)
	}
	p.mu.Lock()
	p.links = append(p.links, link)
	p.mu.Unlock()
	a, _ := answer.(*produce.Response)
	result := make(map[Partition]produce.ResponsePartition, 4)
	for i := range a.Topics {
		for _, s := range a.Topics[i].Partitions {
			result[Partition{a.Topics[i].Topic, s.Partition}] = s
		}
	}
	return result, nil
}

// link returns an idle connection of the producer, or a new one.
func (p *producer) link(ctx context.Context) (*link, error) {
	for {
		p.mu.Lock()
		n := len(p.links)
		if n == 0 {
			p.mu.Unlock()
			return p.b.c.dialer.connect(ctx, p.b.address)
		}
		l := p.links[n-1]
		p.links = p.links[:n-1]
		p.mu.Unlock()
		if p.b.mayReuse(l) {
			return l, nil
		}
		l.close()
	}
}

func (p *producer) recycle(l *produceRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pipelined == l {
		p.pipelined = nil
	}
	if cap(l.buf) <= 2*requestBytes && len(p.spare) < produceLanes {
		p.spare = append(p.spare, l.buf)
	}
}

// close fails all queued writes. Requests in flight are cancelled by the cluster's context.
func (p *producer) close() {
	p.mu.Lock()
	waiting, links := p.waiting, p.links
	p.waiting, p.links, p.closed = nil, nil, true
	p.mu.Unlock()
	for _, w := range waiting {
		w.err = backend.ErrClosed
		close(w.done)
	}
	for _, l := range links {
		l.close()
	}
}

// Produce stores the record of an event, and waits for the confirmation. The record may share a
// batch with others of its partition.
func (c *Cluster) Produce(ctx context.Context, to Partition, r *backend.Record) error {
	return c.write(ctx, &pendingWrite{Partition: to, record: r, size: r.Size() + recordOverhead, sent: backend.OnSent(ctx), turn: backend.TurnOf(ctx)})
}

// write sends w to its partition's leader, and waits for the confirmation.
func (c *Cluster) write(ctx context.Context, w *pendingWrite) error {
	b, err := c.Leader(ctx, w.Partition)
	if err != nil {
		return err
	}
	if w.turn != nil {
		w.turn.Via(w.Partition, b)
		if err := w.turn.Await(ctx); err != nil {
			return err
		}
	}
	w.done = make(chan struct{})
	b.services().producer.add(w)
	if w.sent != nil {
		w.sent()
	}
	select {
	case <-w.done:
		return w.err
	case <-ctx.Done():
		w.turn.Note(ctx.Err())
		w.leave()
		return ContextError(ctx)
	case <-c.life.Done():
		w.leave()
		return backend.ErrClosed
	}
}

// ProduceBatch stores a complete batch, and waits for the confirmation.
func (c *Cluster) ProduceBatch(ctx context.Context, to Partition, batch []byte) (offset, appended int64, err error) {
	var w *pendingWrite
	err = c.Retry(ctx, to.Topic, func() error {
		w = &pendingWrite{Partition: to, batch: batch, size: len(batch)}
		return c.write(ctx, w)
	})
	if err != nil {
		return 0, 0, err
	}
	return w.offset, w.time, nil
}

// ProduceNullable is like Produce, for topics that may be compacted. If null is set, a record without data is a tombstone. The error
// wraps kafka.InvalidRecord only if the broker refuses this very record.
func (c *Cluster) ProduceNullable(ctx context.Context, to Partition, r *backend.Record, null bool) error {
	write := func(alone bool) error {
		return c.write(ctx, &pendingWrite{Partition: to, record: r, null: null, size: r.Size() + recordOverhead, alone: alone})
	}
	err := write(false)
	if errors.Is(err, kafka.InvalidRecord) || errors.Is(err, kafka.RecordListTooLarge) { // the broker has refused the whole batch
		return write(true)
	}
	return err
}
