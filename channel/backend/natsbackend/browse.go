package natsbackend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/natsserver"
)

// Browse lists the unacked records of a side log. Acked records are removed from such a log, so it simply lists all messages on the log's
// subject. It asks the server for the subject's first message at or after a given sequence, and sends several such requests in parallel:
//
//	sequences  41 42 43 44 45 46 47 48      four parallel requests start at 41, 42, 43 and 44
//	records    a     b        c     d       they return a, b, b and c, so the next batch starts at 47
//
// If the NATS server is embedded in this process, Browse sends no requests, and reads the server's store directly.
const (
	// Browse reads records in batches. It starts with one record, and doubles the number while a batch is smaller than browseBytes. The
	// number is capped at maxBrowseRequests for a remote server, and at browseBatch for an embedded server.
	maxBrowseRequests = 32
	browseBatch       = 512
	browseBytes       = 256 << 10
)

// ackSaveTime is how long a killed server can forget an ack. NATS writes a consumer's state at most every 100 ms.
const ackSaveTime = 150 * time.Millisecond

// errNoStream means that the log's stream does not exist on the server.
var errNoStream = fmt.Errorf("read a record: stream not found: %w", backend.ErrUnavailable)

var _ backend.GroupBrowser = (*Backend)(nil)

// Browse implements backend.Browser.
func (b *Backend) Browse(ctx context.Context, log string, after backend.Position, show func(*backend.Delivery) bool) error {
	// Fast path for the log in which a workflow stores the results of its calls, because that log is browsed after every write. We save a
	// request by using the cached catalog entry. If we find a record, the log still exists, so the entry was not stale.
	if e, known := b.catalog.lastSeen(log); known && e.Incarnation == after.Incarnation && strings.HasSuffix(log, backend.CallLog) {
		shown := false
		err := b.browse(ctx, &e, 1, after, func(d *backend.Delivery) bool {
			shown = true
			return show(d)
		})
		if shown {
			return err
		}
	}
	e, err := b.entryOf(ctx, log)
	if errors.Is(err, backend.ErrLost) { // reread the entry: if another process has recreated the log, it can be browsed
		if now, failed := b.catalog.read(ctx, log); failed != nil || now.State == live {
			e, err = now, failed
		}
	}
	if err != nil {
		return fmt.Errorf("browse: %w", err)
	}
	return b.browse(ctx, &e, 1, after, show)
}

// BrowseGroup implements backend.GroupBrowser. It may include records that the group has acked: the server keeps a record until
// all groups have acked it, and does not report a group's individual acks.
func (b *Backend) BrowseGroup(ctx context.Context, log, group string, after backend.Position, show func(*backend.Delivery) bool) error {
	e, err := b.entryOf(ctx, log)
	if err != nil {
		return fmt.Errorf("browse: %w", err)
	}
	name := consumer(e.Incarnation, group)
	if b.late.has(e.Incarnation, name) {
		return nil
	}
	// A record is acked if the server's ack floor has passed it, or if it is in our own list of acks. We drop acks from that list as the
	// floor rises. So copy the list before reading the floor, or an ack could be missing from both.
	acks := b.shards[e.shard].trim.acksOf(name)
	i, err := b.groupInfo(ctx, &e, name, group)
	if err != nil {
		return fmt.Errorf("browse group %s of log %q: %w", group, log, err)
	}
	settled := ackFloor(i)
	if i.NumAckPending == 0 {
		settled = max(settled, i.Delivered.Stream)
	}
	if backend.MustConfirmEmpty(ctx, log) {
		return b.browseUnconfirmed(ctx, &e, i, after, show)
	}
	return b.browse(ctx, &e, b.firstUnacked(&e, i, settled), after, func(d *backend.Delivery) bool {
		return acks[d.Offset].stored == d.Stored.UnixNano() || show(d)
	})
}

// browseUnconfirmed shows the records whose acks could still be lost. It trusts none of our own acks, and gives the server time to save
// the acks that it has reported. A cluster is read again after that time, because a node that has just woken may lack the newest records.
func (b *Backend) browseUnconfirmed(ctx context.Context, e *entry, i *jetstream.ConsumerInfo, after backend.Position, show func(*backend.Delivery) bool) error {
	from, more := b.firstUnacked(e, i, ackFloor(i)), true
	err := b.browse(ctx, e, from, after, func(d *backend.Delivery) bool {
		from, more = d.Offset+1, show(d)
		return more
	})
	var pause time.Duration
	switch {
	case err != nil || !more:
		return err
	case b.config.Replicas > 1:
		pause = ackSaveTime
	case i.AckFloor.Last != nil:
		pause = ackSaveTime - max(0, i.TimeStamp.Sub(*i.AckFloor.Last))
	}
	if !sleep.For(ctx, pause) {
		return contextError(ctx)
	}
	if b.config.Replicas > 1 {
		return b.browse(ctx, e, from, after, show)
	}
	return nil
}

// browse calls show() for each record of the log. It starts at the given sequence or after the given position, whichever is later.
func (b *Backend) browse(ctx context.Context, e *entry, from uint64, after backend.Position, show func(*backend.Delivery) bool) error {
	if after.Incarnation == e.Incarnation {
		from = max(from, after.Offset+1)
	}
	read, limit := b.recordsFrom, maxBrowseRequests
	if b.config.Server != nil {
		read, limit = b.embeddedFrom, browseBatch
	}
	for width := 1; ; {
		found, err := read(ctx, e, from, width)
		if err != nil {
			return fmt.Errorf("browse log %q: %w", e.Name, err)
		}
		if len(found) == 0 {
			return nil
		}
		size := 0
		for _, d := range found {
			if !show(d) {
				return nil
			}
			size += d.Size()
		}
		from = found[len(found)-1].Offset + 1
		if width = len(found); size < browseBytes {
			width = min(2*width, limit)
		}
	}
}

// recordsFrom returns up to limit records of a log, starting at the given sequence number. At the end of the log it returns none.
func (b *Backend) recordsFrom(ctx context.Context, e *entry, from uint64, limit int) ([]*backend.Delivery, error) {
	found := make([]*backend.Delivery, limit)
	g, ctx := errgroup.WithContext(ctx)
	for i := range found {
		g.Go(func() (err error) {
			found[i], err = b.nextRecord(ctx, e, from+uint64(i))
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	// Stop at the first request that found nothing. The requests ran in parallel with publishes. If the request for 42 found nothing but
	// the one for 43 found a record, 42 may exist by now, and we must not skip it.
	records := found[:0]
	for _, d := range found {
		if d == nil {
			break
		}
		if d.Offset >= from {
			records, from = append(records, d), d.Offset+1
		}
	}
	return records, nil
}

// embeddedFrom is like recordsFrom, but reads the embedded server's store directly. On failure it falls back to recordsFrom.
func (b *Backend) embeddedFrom(ctx context.Context, e *entry, from uint64, limit int) ([]*backend.Delivery, error) {
	if ctx.Err() == nil && b.nc.IsConnected() {
		if found, err := b.storedFrom(e, from, limit); err == nil {
			return found, nil
		}
	}
	return b.recordsFrom(ctx, e, from, min(limit, maxBrowseRequests))
}

// storedFrom reads records from the store of the embedded server.
func (b *Backend) storedFrom(e *entry, from uint64, limit int) (found []*backend.Delivery, _ error) {
	s := b.config.Server
	s.mu.Lock()
	running := s.current
	s.mu.Unlock()
	if running == nil {
		return nil, backend.ErrUnavailable
	}
	size := 0
	err := natsserver.Read(running, b.names.shardStream(e.shard), e.subject, from, func(m natsserver.Message) bool {
		d := &backend.Delivery{Incarnation: e.Incarnation, Offset: m.Sequence, Stored: m.Stored}
		if decodeMessage(m.Bytes, m.Headed, &d.Record) != nil {
			d.Record = backend.Record{Data: m.Bytes} // return an undecodable record raw, as Receive does
		}
		found, size = append(found, d), size+len(m.Bytes)
		return len(found) < limit && size < browseBytes
	})
	return found, err
}

// nextRecord returns the log's first record at or after the given sequence number, or nil if there is none.
func (b *Backend) nextRecord(ctx context.Context, e *entry, from uint64) (*backend.Delivery, error) {
	d, err := b.askForRecord(ctx, e, from)
	if !errors.Is(err, errNoStream) {
		return d, err
	}
	// Treat a stream that was never created as an empty log. The log's creator may not have got that far yet, or may have died.
	if stream, err := b.shards[e.shard].stream(ctx); err != nil || stream == nil {
		return nil, adminError("read a record", err)
	}
	return b.askForRecord(ctx, e, from)
}

// askForRecord sends the request for nextRecord, and returns errNoStream if the stream is missing. It decodes the response
// itself, because the client library would put the headers in a map and lose their order.
func (b *Backend) askForRecord(ctx context.Context, e *entry, from uint64) (*backend.Delivery, error) {
	question := []byte(`{"seq":` + strconv.FormatUint(from, 10) + `,"next_by_subj":"` + e.subject + `"}`)
	answer, err := ask(ctx, b.catalog.requests, b.config.RequestTimeout, func(ctx context.Context) ([]byte, error) {
		m, err := b.nc.RequestWithContext(ctx, b.config.api()+".STREAM.MSG.GET."+b.names.shardStream(e.shard), question)
		if err != nil {
			return nil, err
		}
		return m.Data, nil
	})
	if err != nil {
		return nil, adminError("read a record", err)
	}
	var response struct {
		Error *struct {
			Code int    `json:"err_code"`
			Text string `json:"description"`
		} `json:"error"`
		Message struct {
			Sequence uint64    `json:"seq"`
			Headers  []byte    `json:"hdrs"`
			Data     []byte    `json:"data"`
			Time     time.Time `json:"time"`
		} `json:"message"`
	}
	switch err := json.Unmarshal(answer, &response); {
	case err != nil:
		return nil, fmt.Errorf("read a record: %w", errors.Join(err, backend.ErrUnavailable))
	case response.Error != nil && response.Error.Code == codeNoMessage:
		return nil, nil
	case response.Error != nil && response.Error.Code == codeNoStream:
		return nil, errNoStream
	case response.Error != nil:
		return nil, fmt.Errorf("read a record: %w", apiError(response.Error.Code, response.Error.Text))
	}
	m := &response.Message
	d := &backend.Delivery{Incarnation: e.Incarnation, Offset: m.Sequence, Stored: m.Time}
	message := append(m.Headers, m.Data...)
	if decodeMessage(message, len(m.Headers) > 0, &d.Record) != nil {
		d.Record = backend.Record{Data: message} // return an undecodable record raw, as Receive does
	}
	return d, nil
}
