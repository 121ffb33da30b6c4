package kafkabackend

import (
	"context"
	"errors"
	"fmt"

	"github.com/segmentio/kafka-go"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

var _ backend.GroupBrowser = (*Backend)(nil)

// Browse fetches about firstBrowseBytes of records, and then twice as much each time, up to browseBytes. It starts small because many
// callers want only one record.
const (
	firstBrowseBytes = 16 << 10
	browseBytes      = 1 << 20
)

// Browse implements backend.Browser. It may still show an acked record, if the ack was not committed before the call.
func (b *Backend) Browse(ctx context.Context, log string, after backend.Position, show func(*backend.Delivery) bool) error {
	_, group, _, _ := backend.ParseSideLog(log)
	return b.BrowseGroup(ctx, log, group, after, show)
}

// BrowseGroup implements backend.GroupBrowser.
func (b *Backend) BrowseGroup(ctx context.Context, log, group string, after backend.Position, show func(*backend.Delivery) bool) error {
	return failure(fmt.Sprintf("browse log %q", log), b.browse(ctx, log, group, after, show))
}

func (b *Backend) browse(ctx context.Context, log, group string, after backend.Position, show func(*backend.Delivery) bool) error {
	if err := b.check(ctx); err != nil {
		return err
	}
	l, g, err := b.findGroup(ctx, log, group)
	if err != nil {
		return err
	}
	return b.confirmNotFound(ctx, l, b.showRecords(ctx, l, g, after, show))
}

func (b *Backend) showRecords(ctx context.Context, l *logEntry, g *groupEntry, after backend.Position, show func(*backend.Delivery) bool) error {
	all := []transport.Partition{{Topic: l.Topic}} // a side log has only partition 0; other logs may have more
	if name := string(l.Name); backend.MainLog(name) == name || backend.IsPartition(name) {
		var err error
		if all, err = b.partitionsOf(ctx, l); err != nil {
			return err
		}
	}
	at, err := b.positions(ctx, l, g, len(all))
	if err != nil {
		return err
	}
	ends, err := b.cluster.Offsets(ctx, transport.Latest, all...)
	more := true
	for i := 0; i < len(all) && more && err == nil; i++ {
		t := tracker{base: at[i].prefix}
		for _, o := range at[i].acked {
			t.set(o, settled)
		}
		from := t.base
		switch {
		case after.Incarnation != backend.Incarnation(l.Incarnation):
		case all[i].Index < after.Partition:
			continue
		case all[i].Index == after.Partition:
			from = max(from, int64(after.Offset)+1)
		}
		err = b.showRange(ctx, all[i], from, ends[i], func(w *transport.Record) bool {
			more = t.of(w.Offset) == settled || show(newDelivery(l, recordID{all[i].Index, w.Offset}, w))
			return more
		})
	}
	return err
}

// showRange calls show with the records of a partition between two offsets, until show returns false.
func (b *Backend) showRange(ctx context.Context, p transport.Partition, from, end int64, show func(*transport.Record) bool) error {
	level := transport.ReadCommitted
	for size := int32(firstBrowseBytes); from < end; size = min(2*size, browseBytes) {
		f, err := b.cluster.Fetch(ctx, p, from, size, level)
		if err != nil {
			return err
		}
		if f.Code == int16(kafka.OffsetOutOfRange) { // the requested record was deleted, so skip to the oldest remaining one
			start, err := b.cluster.Offsets(ctx, transport.Earliest, p)
			if err != nil || start[0] <= from {
				return err
			}
			from = start[0]
			continue
		}
		if level == transport.ReadCommitted && len(f.Records) == 0 && from >= f.Stable {
			level = transport.ReadUncommitted // read past an open transaction, which would hide all later records
			continue
		}
		next := from
		r := f.Batches()
		for r.Next() {
			hidden := r.Control || r.Aborted || r.Transactional && level == transport.ReadUncommitted
			var w transport.Record
			for r.Record(&w) {
				if w.Offset >= from && !hidden && !show(&w) {
					return nil
				}
			}
			next = r.Last + 1
		}
		if next <= from {
			return errors.Join(fmt.Errorf("no records from offset %d on: %w", from, backend.ErrUnavailable), r.Err)
		}
		from = next
	}
	return nil
}
