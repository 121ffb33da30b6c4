package transport

import (
	"bytes"
	"context"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/fetch"
)

// Fetch returns the records of a partition from an offset on, in about most bytes, or in one batch if that is
// larger. Code is OffsetOutOfRange if the partition has no such offset.
func (c *Cluster) Fetch(ctx context.Context, p Partition, from int64, most int32, level Isolation) (f Fetched, err error) {
	err = c.Retry(ctx, p.Topic, func() error {
		b, err := c.Leader(ctx, p)
		if err != nil {
			return err
		}
		return b.withLink(ctx, func(ctx context.Context, l *link) error {
			var answer fetchAnswer
			raw, err := l.raw(ctx, &fetch.Request{
				ReplicaID: -1, MaxBytes: most, SessionEpoch: -1, IsolationLevel: int8(level), Topics: fetchTopics([]fetchTarget{{p, from, most}}),
			})
			if err == nil {
				err = parseFetch(raw, &answer)
			}
			if err != nil {
				return err
			}
			for _, f = range answer.parts {
				if err := ErrorOf(f.Code); err != nil && f.Code != int16(kafka.OffsetOutOfRange) {
					return err
				}
			}
			f.Records = bytes.Clone(f.Records) // the link's buffer is used again
			return nil
		})
	})
	return f, err
}

// StoredAt returns when the first record from an offset on was stored, ignoring the offsets that
// skip selects. The time is zero if there is none.
func (c *Cluster) StoredAt(ctx context.Context, p Partition, from int64, skip func(offset int64) bool) (time.Time, error) {
	f, err := c.Fetch(ctx, p, from, 1, ReadUncommitted)
	r := ReadBatches(f.Records)
	for r.Next() {
		var w Record
		for r.Record(&w) {
			if w.Offset >= from && !r.Control && !skip(w.Offset) {
				return time.UnixMilli(w.Timestamp), err
			}
		}
	}
	return time.Time{}, err
}
