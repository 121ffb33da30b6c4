package transport

import (
	"bytes"
	"context"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/fetch"
)

// Fetch returns about maxBytes of a partition's records, but at least one batch, starting at the given offset. f.Code is
// OffsetOutOfRange if the partition has no such offset.
func (c *Cluster) Fetch(ctx context.Context, p Partition, from int64, maxBytes int32, level Isolation) (f Fetched, err error) {
	err = c.Retry(ctx, p.Topic, func() error {
		b, err := c.Leader(ctx, p)
		if err != nil {
			return err
		}
		return b.withLink(ctx, func(ctx context.Context, l *link) error {
			var answer fetchAnswer
			raw, err := l.raw(ctx, &fetch.Request{
				ReplicaID: -1, MaxBytes: maxBytes, SessionEpoch: -1, IsolationLevel: int8(level), Topics: fetchTopics([]fetchTarget{{p, from, maxBytes}}),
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
			f.Records = bytes.Clone(f.Records) // the connection reuses its buffer
			return nil
		})
	})
	return f, err
}

// StoredAt returns the timestamp of the first record at or after the given offset, ignoring offsets for which skip() returns
// true. It returns the zero time if there is no such record.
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
