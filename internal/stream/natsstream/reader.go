package natsstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/stream/internal/access"
	"github.com/sidestep-dev/sidestep/internal/stream/internal/mapping"
)

const (
	// maxUnackedBytes bounds what the next reader must hold in memory to sort the messages that this reader leaves unacked.
	maxUnackedBytes = 16 << 20
	// recoveryPause is the time between two looks for messages that are not due for redelivery yet.
	recoveryPause = 250 * time.Millisecond
)

// errMissed means that the consumer has made deliveries that this reader did not get.
var errMissed = errors.New("deliveries are missing")

type reader struct {
	*consumer
	access      driver.Access
	opened      state
	eventSource string
	acked       chan struct{} // wakes a Read that waits at maxUnackedBytes
	sent        atomic.Uint64 // the last consumer sequence that Check saw on the server

	// Only Read uses these fields.
	puller    *puller
	recovered bool
	memory    access.Memory // of the recovered messages
	returned  uint64        // the last stream sequence
	stray     string        // the ack subject of a message that came out of order

	mu           sync.Mutex
	unacked      []*delivery // sorted by sequence; Read has yet to return the last deliveries
	unackedBytes int
	received     uint64 // the last consumer sequence
	expiry       expiry
}

type delivery struct {
	sequence uint64
	stored   time.Time
	size     int
	reply    string
	extended time.Time // when the server last began to wait for the ack
	message  *nats.Msg // nil once Read has returned it
}

// OpenReader implements driver.Driver.
func (Driver) OpenReader(ctx context.Context, s *stream.Source, a driver.Access) (driver.Reader, error) {
	c, err := connect(ctx, &s.Endpoint, a)
	if err != nil {
		return nil, err
	}
	r := &reader{
		consumer: &consumer{c, s}, access: a, acked: make(chan struct{}, 1),
		eventSource: fmt.Sprintf("/apis/v1/namespaces/%s/natssources/%s#%s", s.Namespace, s.Name, s.Stream),
	}
	if r.opened, err = r.ensure(ctx); err == nil {
		r.puller, err = newPuller(r.consumer)
	}
	if err != nil {
		c.nc.Close()
		return nil, r.explain(err)
	}
	r.received, r.expiry = r.opened.consumer.Delivered.Consumer, newExpiry(r.opened)
	return r, nil
}

// Lag implements driver.Driver.
func (Driver) Lag(ctx context.Context, s *stream.Source, a driver.Access) (int64, error) {
	c, err := connect(ctx, &s.Endpoint, a)
	if err != nil {
		return 0, err
	}
	defer c.nc.Close()
	state, err := (&consumer{c, s}).describe(ctx)
	if err != nil {
		return 0, err
	}
	return state.lag(), nil
}

func (r *reader) Read(ctx context.Context) (driver.Batch, error) {
	if !r.recovered {
		if err := r.recoverUnacked(ctx); err != nil {
			return driver.Batch{}, r.explainRead(ctx, err)
		}
		r.recovered = true
	}
	for {
		if batch := r.takeBatch(); len(batch.Records) > 0 {
			return batch, nil
		}
		r.memory.Release()
		err := r.awaitRoom(ctx)
		sent, asked := r.sent.Load(), time.Now()
		if err == nil {
			err = r.puller.ask(r.pullSize(), batchBytes)
		}
		for more := true; more && err == nil; more = len(r.puller.arrived) > 0 {
			_, err = r.receive(ctx)
		}
		if err == nil && r.received < sent && r.puller.left == 0 && time.Since(asked) >= pullExpiry {
			err = errMissed // receive sees no gap if another program takes every message
		}
		if err != nil {
			return driver.Batch{}, r.explainRead(ctx, err)
		}
	}
}

// explainRead blames missed deliveries on another program, unless the consumer has got a new leader, which can lose deliveries too.
func (r *reader) explainRead(ctx context.Context, err error) error {
	if !errors.Is(err, errMissed) {
		return r.explain(err)
	}
	if s, err := r.describe(ctx); err != nil || s.leader() != r.opened.leader() {
		return r.reopen("has lost deliveries")
	}
	return stream.Problemf(stream.GroupInUse, "another program takes messages from the consumer %s, and the flow never gets the messages that it acks: "+
		"give that program its own consumer", r.source.Group())
}

func (r *reader) pullSize() int {
	return min(batchMessages, cmp.Or(r.opened.consumer.Config.MaxRequestBatch, batchMessages))
}

func (r *reader) holds() (messages, bytes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.unacked), r.unackedBytes
}

func (r *reader) awaitRoom(ctx context.Context) error {
	for _, bytes := r.holds(); bytes >= maxUnackedBytes; _, bytes = r.holds() {
		select {
		case <-r.acked:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// recoverUnacked collects all messages that earlier readers left unacked, because the server redelivers them in any order. Until they
// are due it sends newer messages, so the reader then asks for one message at a time.
func (r *reader) recoverUnacked(ctx context.Context) error {
	// The server may go on counting an unacked message that was deleted, so the wait has a limit.
	patience := 2*r.opened.consumer.Config.AckWait + requestTimeout
	for ask, progressed := 1, time.Now(); time.Since(progressed) < patience; {
		s, err := r.describe(ctx)
		held, _ := r.holds()
		if err != nil || held >= s.consumer.NumAckPending {
			return err
		}
		// Under a limit of bytes, the server would put off a redelivery that does not fit.
		if err := r.puller.ask(min(ask, s.consumer.NumAckPending-held), 0); err != nil {
			return err
		}
		for ask = 1; r.puller.left > 0; {
			d, err := r.receive(ctx)
			if d != nil {
				if ask = 1; d.sequence <= r.opened.consumer.Delivered.Stream {
					ask, progressed = r.pullSize(), time.Now()
				}
				err = r.memory.Grow(ctx, r.access, int64(d.size))
			}
			if err != nil {
				return err
			}
		}
		if now, _ := r.holds(); ask == 1 && now > held {
			sleep.For(ctx, recoveryPause)
		}
	}
	return nil
}

// receive waits for a message, and adds it to r.unacked. It returns nil if nothing new has arrived.
func (r *reader) receive(ctx context.Context) (*delivery, error) {
	m, err := r.puller.next(ctx)
	if m == nil {
		return nil, err
	}
	meta, err := m.Metadata()
	if err != nil {
		return nil, err
	}
	d := &delivery{sequence: meta.Sequence.Stream, stored: meta.Timestamp, size: m.Size(), reply: m.Reply, extended: time.Now(), message: m}
	r.mu.Lock()
	defer r.mu.Unlock()
	at, held := r.find(d.sequence)
	if r.received++; meta.Sequence.Consumer != r.received || !held && d.sequence <= r.returned {
		r.stray = m.Reply // not in r.unacked, where Commit could ack it
		if meta.Sequence.Consumer > r.received {
			return nil, errMissed
		}
		return nil, r.reopen("has delivered out of order")
	}
	if held {
		return nil, nil
	}
	r.unacked, r.unackedBytes = slices.Insert(r.unacked, at, d), r.unackedBytes+d.size
	r.expiry.delivered(d.sequence)
	return d, nil
}

// find returns the place of a sequence number in r.unacked. r.mu must be held.
func (r *reader) find(sequence uint64) (at int, held bool) {
	return slices.BinarySearchFunc(r.unacked, sequence, func(d *delivery, sequence uint64) int { return cmp.Compare(d.sequence, sequence) })
}

func (r *reader) takeBatch() driver.Batch {
	r.mu.Lock()
	defer r.mu.Unlock()
	var records []driver.Record
	at, _ := r.find(r.returned + 1)
	for size := 0; at < len(r.unacked) && len(records) < batchMessages && size < batchBytes; at++ {
		d := r.unacked[at]
		records = append(records, r.convert(d))
		size, r.returned, d.message = size+d.size, d.sequence, nil
	}
	return driver.Batch{Partition: driver.Partition{Topic: r.source.Stream}, Records: records, Next: int64(r.returned) + 1}
}

func (r *reader) convert(d *delivery) driver.Record {
	m, sequence := d.message, strconv.FormatUint(d.sequence, 10)
	in := mapping.Record{
		ID:     "created:" + strconv.FormatInt(r.opened.stream.Created.UnixMilli(), 10) + "/sequence:" + sequence,
		Source: r.eventSource, Subject: m.Subject, Time: d.stored, Key: m.Subject, Value: m.Data,
	}
	for _, name := range slices.Sorted(maps.Keys(m.Header)) {
		for _, value := range m.Header[name] {
			in.Headers = append(in.Headers, event.Attribute{Name: strings.ToLower(name), Value: value})
		}
	}
	record := mapping.NATS.Read(&in)
	// Unlike the stream's creation time, the message's time also survives a restore from a backup.
	record.Offset, record.Name = int64(d.sequence), r.source.Stream+"/"+sequence+"/"+strconv.FormatInt(d.stored.UnixNano(), 10)
	return record
}

func (r *reader) Commit(ctx context.Context, offsets map[driver.Partition]int64) error {
	r.mu.Lock()
	n, _ := r.find(uint64(offsets[driver.Partition{Topic: r.source.Stream}]))
	stored := slices.Clone(r.unacked[:n])
	r.mu.Unlock()
	if n == 0 {
		return nil
	}
	err := r.call(ctx, func(ctx context.Context) error {
		for _, d := range stored[:n-1] {
			if err := r.nc.Publish(d.reply, nil); err != nil {
				return err
			}
		}
		_, err := r.nc.RequestWithContext(ctx, stored[n-1].reply, nil) // the server handles acks in order
		return err
	})
	if err != nil {
		return r.explain(err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unacked = slices.Delete(r.unacked, 0, n)
	for _, d := range stored {
		r.unackedBytes -= d.size
	}
	select {
	case r.acked <- struct{}{}:
	default:
	}
	return nil
}

func (r *reader) Check(ctx context.Context) (driver.Progress, error) {
	s, err := r.describe(ctx)
	if err == nil && !s.stream.Created.Equal(r.opened.stream.Created) {
		err = r.reopen("belongs to a new stream")
	}
	if err != nil {
		return driver.Progress{}, r.explain(err)
	}
	r.sent.Store(s.consumer.Delivered.Consumer)
	progress := driver.Progress{Lag: s.lag(), Subjects: r.source.Subjects}
	if len(progress.Subjects) == 0 {
		progress.Subjects = s.stream.Config.Subjects
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range r.unacked {
		if time.Since(d.extended) > s.consumer.Config.AckWait/4 {
			d.extended = time.Now()
			_ = r.nc.Publish(d.reply, []byte("+WPI")) // if this fails, receive drops the redelivery
		}
	}
	progress.Expired = r.expiry.take(s, r.received)
	return progress, nil
}

// Close hands back the unacked messages. If that fails, the next reader gets them after the consumer's AckWait.
func (r *reader) Close() {
	var replies []string
	for _, d := range r.unacked {
		replies = append(replies, d.reply)
	}
	if r.stray != "" {
		replies = append(replies, r.stray)
	}
	for _, reply := range append(replies, r.puller.stop()...) {
		_ = r.nc.Publish(reply, []byte("-NAK"))
	}
	_ = r.nc.FlushTimeout(time.Second)
	r.nc.Close()
	r.memory.Release()
	r.unacked = nil
}
