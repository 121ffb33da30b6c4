package natsbackend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/natsserver"
)

// A side log has one group, and a record is removed when the group settles it. So all records
// that are left on the log's subject are unsettled. The server returns one record a request, the first of a
// subject from a sequence on:
//
//	sequences  41 42 43 44 45 46 47 48      requested from 41, 42, 43 and 44 at once
//	records    a     b        c     d       answers: a, b, b and c; the next request is from 47 on
//
// The store of an embedded server is read without requests.
const (
	// browseMost limits how many records are requested at once, browseBatch how many from an embedded server.
	// The number grows only while the records of a round have less than browseBytes together.
	browseMost  = 32
	browseBatch = 512
	browseBytes = 256 << 10
)

// errNoStream: the server does not have the stream of a log.
var errNoStream = fmt.Errorf("read a record: stream not found: %w", backend.ErrUnavailable)

var _ backend.GroupBrowser = (*Backend)(nil)

// Browse implements backend.Browser.
func (b *Backend) Browse(ctx context.Context, log string, after backend.Position, show func(*backend.Delivery) bool) error {
	// A call log is read after each write. New records show that it is still there, which saves a request to the catalog.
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
	if errors.Is(err, backend.ErrLost) { // another process may have made it anew, and a reader needs no groups
		if now, failed := b.catalog.read(ctx, log); failed != nil || now.State == live {
			e, err = now, failed
		}
	}
	if err != nil {
		return fmt.Errorf("browse: %w", err)
	}
	return b.browse(ctx, &e, 1, after, show)
}

// BrowseGroup implements backend.GroupBrowser. The server keeps a record until all groups have settled it, and does not
// tell which of the delivered records one group has settled.
func (b *Backend) BrowseGroup(ctx context.Context, log, group string, after backend.Position, show func(*backend.Delivery) bool) error {
	e, err := b.entryOf(ctx, log)
	if err != nil {
		return fmt.Errorf("browse: %w", err)
	}
	name := consumer(e.Incarnation, group)
	if b.late.has(e.Incarnation, name) {
		return nil
	}
	i, err := b.groupInfo(ctx, &e, name, group)
	if err != nil {
		return fmt.Errorf("browse group %s of log %q: %w", group, log, err)
	}
	settled := ackFloor(i)
	if i.NumAckPending == 0 {
		settled = max(settled, i.Delivered.Stream)
	}
	return b.browse(ctx, &e, settled+1, after, func(d *backend.Delivery) bool {
		return b.shards[e.shard].trim.hasAcked(name, recordID{d.Offset, d.Stored.UnixNano()}) || show(d)
	})
}

// browse shows the records of a log from a sequence on that are behind a position.
func (b *Backend) browse(ctx context.Context, e *entry, from uint64, after backend.Position, show func(*backend.Delivery) bool) error {
	if after.Incarnation == e.Incarnation {
		from = max(from, after.Offset+1)
	}
	read, most := b.recordsFrom, browseMost
	if b.config.Server != nil {
		read, most = b.embeddedFrom, browseBatch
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
			width = min(2*width, most)
		}
	}
}

// recordsFrom returns the next records of a log from a sequence on, up to most of them. It returns none only
// if none are left.
func (b *Backend) recordsFrom(ctx context.Context, e *entry, from uint64, most int) ([]*backend.Delivery, error) {
	found := make([]*backend.Delivery, most)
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
	// The requests are answered at different moments. If one found the end of the log, later answers may have
	// skipped a record that was stored in between.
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

// embeddedFrom is recordsFrom for an embedded server. If its store cannot be read, the server is asked, and says why.
func (b *Backend) embeddedFrom(ctx context.Context, e *entry, from uint64, most int) ([]*backend.Delivery, error) {
	if ctx.Err() == nil && b.nc.IsConnected() {
		if found, err := b.storedFrom(e, from, most); err == nil {
			return found, nil
		}
	}
	return b.recordsFrom(ctx, e, from, min(most, browseMost))
}

// storedFrom reads records from the store of the embedded server.
func (b *Backend) storedFrom(e *entry, from uint64, most int) (found []*backend.Delivery, _ error) {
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
			d.Record = backend.Record{Data: m.Bytes} // as Receive returns it
		}
		found, size = append(found, d), size+len(m.Bytes)
		return len(found) < most && size < browseBytes
	})
	return found, err
}

// nextRecord returns the first record of a log from a sequence on, or nil.
func (b *Backend) nextRecord(ctx context.Context, e *entry, from uint64) (*backend.Delivery, error) {
	d, err := b.askForRecord(ctx, e, from)
	if !errors.Is(err, errNoStream) {
		return d, err
	}
	// A log is in the catalog before its stream is made. Its maker may be at it, or may have died.
	if stream, err := b.shards[e.shard].stream(ctx); err != nil || stream == nil {
		return nil, adminError("read a record", err)
	}
	return b.askForRecord(ctx, e, from)
}

// askForRecord is nextRecord in a stream that exists. It decodes the answer itself, as the client library would
// decode the headers into a map.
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
	var told struct {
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
	switch err := json.Unmarshal(answer, &told); {
	case err != nil:
		return nil, fmt.Errorf("read a record: %w", errors.Join(err, backend.ErrUnavailable))
	case told.Error != nil && told.Error.Code == codeNoMessage:
		return nil, nil
	case told.Error != nil && told.Error.Code == codeNoStream:
		return nil, errNoStream
	case told.Error != nil:
		return nil, fmt.Errorf("read a record: %w", apiError(told.Error.Code, told.Error.Text))
	}
	m := &told.Message
	d := &backend.Delivery{Incarnation: e.Incarnation, Offset: m.Sequence, Stored: m.Time}
	message := append(m.Headers, m.Data...)
	if decodeMessage(message, len(m.Headers) > 0, &d.Record) != nil {
		d.Record = backend.Record{Data: message} // as Receive returns it
	}
	return d, nil
}
