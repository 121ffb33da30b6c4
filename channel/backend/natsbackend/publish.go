package natsbackend

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Publish implements backend.Publisher.
func (b *Backend) Publish(ctx context.Context, log string, r *backend.Record) error {
	size := r.Size()
	if size > b.limits.MaxRecordBytes {
		return fmt.Errorf("publish %d bytes, %d at most: %w", size, b.limits.MaxRecordBytes, backend.ErrTooLarge)
	}
	if s := b.config.Server; s != nil {
		if err := s.disk.inside(); err != nil {
			return fmt.Errorf("publish: %w", err)
		}
	}
	e, err := b.catalog.lookup(ctx, log)
	if err != nil {
		return fmt.Errorf("publish: %w", err)
	}
	if e.State == live {
		if err := b.makeGroups(ctx, e); err != nil {
			return fmt.Errorf("publish to log %q: %w", log, err)
		}
		b.shards[e.shard].use(size)
		err = b.store(ctx, e, r)
		if !errors.Is(err, errNoResponders) {
			return err
		}
	}
	return b.publishUncached(ctx, log, r)
}

// MaxPayload returns the server's max_payload at the time of Connect. Limits is derived from it.
func (b *Backend) MaxPayload() int64 { return int64(b.limits.MaxRecordBytes) + wireOverhead }

// store publishes a record to its stream. A stream created by an earlier release may limit the records per log. If the publish
// hits that limit, store removes the limit and retries.
func (b *Backend) store(ctx context.Context, e entry, r *backend.Record) error {
	defer b.shards[e.shard].touch()
	if b.config.Replicas > 1 && backend.OnSent(ctx) == nil { // pipelined records arrive together anyway
		done := b.shards[e.shard].batches.await()
		defer done()
	}
	err := b.publisher.publish(ctx, e, r)
	if !errors.Is(err, errManyRecords) || b.config.MaxRecordsPerLog > 0 {
		return err
	}
	if err := b.shards[e.shard].addLate(ctx, e); err != nil {
		return fmt.Errorf("take away the bound of log %q: %w", e.Name, err)
	}
	return b.publisher.publish(ctx, e, r)
}

// checkAccepts returns an error if the catalog shows that the log no longer accepts records. It lets an unconfirmed publish fail
// early: a cluster never answers a publish that races with the removal of the log's subject.
func (b *Backend) checkAccepts(ctx context.Context, e entry) error {
	ctx, cancel := context.WithTimeout(ctx, doubtAfter)
	defer cancel()
	now, err := b.catalog.read(ctx, e.Name)
	if err == nil && (now.State != live || now.Incarnation != e.Incarnation) {
		return fmt.Errorf("publish to log %q: no confirmation, and it takes none any more: %w", e.Name, backend.ErrUnavailable)
	}
	return nil
}

// publishUncached rereads the log's catalog entry and then publishes. It is the slow path for a cached entry that may be out of date:
// either no stream accepted the log's subject, or the entry says that the log is closed for writes.
func (b *Backend) publishUncached(ctx context.Context, log string, r *backend.Record) error {
	e, err := b.catalog.fetch(ctx, log)
	if err != nil {
		return fmt.Errorf("publish: %w", err)
	}
	if e.State == sealed {
		return fmt.Errorf("publish to log %q: %w", log, backend.ErrSealed)
	}
	// The stream may lack the log's subject, for example because the log's creator died halfway. Add it now.
	if err := b.shards[e.shard].addLate(ctx, e); err != nil {
		return fmt.Errorf("publish to log %q: %w", log, err)
	}
	if err := b.makeGroups(ctx, e); err != nil {
		return fmt.Errorf("publish to log %q: %w", log, err)
	}
	err = b.store(ctx, e, r)
	if errors.Is(err, errNoResponders) {
		err = fmt.Errorf("publish to log %q: %w", log, errors.Join(err, backend.ErrUnavailable))
	}
	return err
}

// checkLive returns an error if the log was sealed (even temporarily, by DeleteIf) or deleted since e was read.
func (b *Backend) checkLive(ctx context.Context, e entry) error {
	now, err := b.catalog.fetch(ctx, e.Name)
	switch {
	case err != nil:
		return err
	case now.Incarnation != e.Incarnation:
		return backend.ErrUnavailable // the log was recreated; a retry will use the new incarnation
	case now.State == sealed:
		return backend.ErrSealed
	case e.Of == "":
		return nil
	}
	switch main, err := b.catalog.fetch(ctx, backend.MainLog(e.Name)); {
	case err != nil:
		return err
	case main.Incarnation != e.Of:
		return backend.ErrNotFound
	case main.isFenced():
		return backend.ErrSealed
	}
	return nil
}

// Room implements backend.Publisher. All logs of an embedded server are on one disk.
func (b *Backend) Room(log string) error {
	if s := b.config.Server; s != nil {
		if err := s.disk.outside(); err != nil {
			return err
		}
	}
	if b.storeFull.Load() {
		return errStoreFull
	}
	return b.quota.within(log)
}

// errNoResponders means that no stream accepts the subject of a publish.
var errNoResponders = errors.New("no stream takes the subject")

// publisher sends records concurrently and waits for each confirmation. It replaces the client library's publisher, which costs
// several allocations and a timer per record.
type publisher struct {
	nc      *nats.Conn
	inbox   string // prefix of the reply subjects, with a trailing dot
	timeout time.Duration
	// checkAccepts checks that the log still accepts records. It is called when a confirmation takes longer than doubtAfter.
	checkAccepts func(context.Context, entry) error

	mu      sync.Mutex
	next    uint64
	waiting map[uint64]*pending
	down    error // why the connection is down; nil while connected
	err     error // set when closed
}

// pending is a publish that awaits its confirmation. These structs are pooled, so a late answer must never reach a reused one. Therefore
// only the goroutine that removes the struct from publisher.waiting may send on its channel.
type pending struct {
	answered chan error // capacity 1
	timer    *time.Timer
	buf      []byte
}

var pendings = sync.Pool{New: func() any {
	p := &pending{answered: make(chan error, 1), timer: time.NewTimer(time.Hour)}
	p.timer.Stop()
	return p
}}

// keepBuffer is the capacity of the largest buffer that is reused for another record.
const keepBuffer = 64 << 10

func newPublisher(nc *nats.Conn, timeout time.Duration, checkAccepts func(context.Context, entry) error) *publisher {
	return &publisher{
		nc: nc, inbox: nc.NewInbox() + ".", timeout: timeout, checkAccepts: checkAccepts, waiting: make(map[uint64]*pending),
	}
}

// doubtAfter is how long a confirmation may take before the publisher checks that the log still
// takes records.
const doubtAfter = time.Second

// publish sends r and waits for the broker's confirmation.
func (p *publisher) publish(ctx context.Context, e entry, r *backend.Record) (err error) {
	turn := backend.TurnOf(ctx)
	if err := turn.Await(ctx); err != nil {
		return err
	}
	defer func() { turn.Note(err) }()
	w, _ := pendings.Get().(*pending)
	defer w.recycle()
	var headers int
	w.buf, headers = appendMessage(w.buf[:0], e.Incarnation, r)
	n, err := p.enter(w)
	if err != nil {
		return err
	}
	if err := p.nc.PublishRequest(e.subject, p.reply(n, headers), w.buf); err != nil {
		if p.take(n) == nil {
			<-w.answered
		}
		return sendError(err)
	}
	if sent := backend.OnSent(ctx); sent != nil {
		sent() // NATS keeps the order of a connection's messages
	}
	return p.wait(ctx, n, w, e)
}

// reply returns the reply subject for publish number n. We hand headers and payload to the NATS client as one block, and our connection
// wrapper (wire.go) must split them again. So the length of the headers is appended to the subject.
func (p *publisher) reply(n uint64, headers int) string {
	var buf [64]byte
	r := strconv.AppendUint(append(buf[:0], p.inbox...), n, 36)
	if headers > 0 {
		r = strconv.AppendInt(append(r, marker), int64(headers), 10)
	}
	return string(r)
}

func (w *pending) recycle() {
	w.timer.Stop()
	if cap(w.buf) > keepBuffer {
		w.buf = nil
	}
	pendings.Put(w)
}

func sendError(err error) error {
	if errors.Is(err, nats.ErrReconnectBufExceeded) {
		return fmt.Errorf("publish: %w", errDisconnected)
	}
	if errors.Is(err, nats.ErrMaxPayload) {
		return fmt.Errorf("publish: %w", backend.ErrTooLarge)
	}
	if errors.Is(err, nats.ErrConnectionClosed) {
		return fmt.Errorf("publish: %w", backend.ErrClosed)
	}
	return fmt.Errorf("publish: %w", errors.Join(err, backend.ErrUnavailable))
}

func (p *publisher) enter(w *pending) (uint64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := cmp.Or(p.err, p.down); err != nil {
		return 0, fmt.Errorf("publish: %w", err)
	}
	p.next++
	p.waiting[p.next] = w
	return p.next, nil
}

func (p *publisher) take(n uint64) *pending {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.waiting[n]
	delete(p.waiting, n)
	return w
}

func (p *publisher) wait(ctx context.Context, n uint64, w *pending, e entry) error {
	first := min(doubtAfter, p.timeout)
	w.timer.Reset(first)
	var err error
	for doubted := false; err == nil; doubted = true {
		select {
		case err = <-w.answered:
			return err
		case <-ctx.Done():
			err = fmt.Errorf("publish: %w", contextError(ctx))
		case <-w.timer.C:
			if doubted || first == p.timeout {
				err = fmt.Errorf("publish: no confirmation within %v: %w", p.timeout, backend.ErrUnavailable)
				break
			}
			err = p.checkAccepts(ctx, e)
			w.timer.Reset(p.timeout - first)
		}
	}
	if p.take(n) == nil {
		return <-w.answered // the result arrived just as we gave up
	}
	return err
}

// confirm passes a response from the broker to the publish that is waiting for it.
func (p *publisher) confirm(m *nats.Msg) {
	n, err := strconv.ParseUint(strings.TrimPrefix(m.Subject, p.inbox), 36, 64)
	if err != nil {
		return
	}
	if w := p.take(n); w != nil {
		w.answered <- confirmation(m)
	}
}

// confirmation reads a PubAck (NATS ADR-22) or a "no responders" status.
func confirmation(m *nats.Msg) error {
	if bytes.HasPrefix(m.Data, []byte(`{"stream":`)) && !bytes.Contains(m.Data, []byte(`"error":`)) {
		return nil
	}
	if len(m.Data) == 0 && m.Header.Get("Status") == "503" {
		return errNoResponders
	}
	var a struct {
		Stream string `json:"stream"`
		Error  *struct {
			Code int    `json:"err_code"`
			Text string `json:"description"`
		} `json:"error"`
	}
	switch err := json.Unmarshal(m.Data, &a); {
	case err != nil:
		return fmt.Errorf("publish: confirmation %.100q: %w", m.Data, backend.ErrUnavailable)
	case a.Error != nil:
		return fmt.Errorf("publish: %w", apiError(a.Error.Code, a.Error.Text))
	case a.Stream == "":
		return fmt.Errorf("publish: confirmation %.100q: %w", m.Data, backend.ErrUnavailable)
	}
	return nil
}

// fail makes all waiting publishes return err, because their confirmations were lost with the connection. New publishes also fail
// until the client has reconnected, instead of blocking in the NATS library. If final is true, they fail forever.
func (p *publisher) fail(err error, final bool) {
	p.mu.Lock()
	lost := p.waiting
	p.waiting = make(map[uint64]*pending)
	if p.down = err; final {
		p.err = err
	}
	p.mu.Unlock()
	for _, w := range lost {
		w.answered <- fmt.Errorf("publish: %w", err)
	}
}

// connected clears the error set by fail, so that publishing resumes.
func (p *publisher) connected() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.down = nil
}
