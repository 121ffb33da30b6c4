package kafkabackend

import (
	"context"
	"errors"
	"fmt"

	"github.com/segmentio/kafka-go"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend/internal/transport"
)

var _ backend.Browser = (*Backend)(nil)

// browseBytes is about how many bytes of records Browse reads at a time.
const browseBytes = 1 << 20

// Browse implements backend.Browser. Which records are settled is as of the last commit before it began.
func (b *Backend) Browse(ctx context.Context, log string, after backend.Position, show func(*backend.Delivery) bool) error {
	return failure(fmt.Sprintf("browse log %q", log), b.browse(ctx, log, after, show))
}

func (b *Backend) browse(ctx context.Context, log string, after backend.Position, show func(*backend.Delivery) bool) error {
	if err := b.check(ctx); err != nil {
		return err
	}
	_, group, _, _ := backend.ParseSideLog(log)
	l, g, err := b.findGroup(ctx, log, group)
	if err != nil {
		return err
	}
	return b.confirmed(ctx, l, b.showRecords(ctx, l, g, after, show))
}

func (b *Backend) showRecords(ctx context.Context, l *logEntry, g *groupEntry, after backend.Position, show func(*backend.Delivery) bool) error {
	p := transport.Partition{Topic: l.Topic} // a side log has one
	at, err := b.positions(ctx, l, g, 1)
	if err != nil {
		return err
	}
	end, err := b.cluster.Offsets(ctx, transport.Latest, p)
	if err != nil {
		return err
	}
	t := tracker{base: at[0].prefix}
	for _, o := range at[0].acked {
		t.set(o, settled)
	}
	from := t.base
	if after.Incarnation == backend.Incarnation(l.Incarnation) {
		from = max(from, int64(after.Offset)+1)
	}
	for from < end[0] {
		f, err := b.cluster.Fetch(ctx, p, from, browseBytes)
		if err != nil {
			return err
		}
		if f.Code == int16(kafka.OffsetOutOfRange) { // the first records were removed
			start, err := b.cluster.Offsets(ctx, transport.Earliest, p)
			if err != nil || start[0] <= from {
				return err
			}
			from = start[0]
			continue
		}
		next := from
		r := transport.ReadBatches(f.Records)
		for r.Next() {
			var w transport.Record
			for r.Record(&w) {
				if w.Offset >= from && !r.Control && t.of(w.Offset) != settled && !show(newDelivery(l, recordID{0, w.Offset}, &w)) {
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
