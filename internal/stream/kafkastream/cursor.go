package kafkastream

import (
	"bytes"
	"context"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/stream/internal/access"
	"github.com/sidestep-dev/sidestep/internal/stream/internal/mapping"
)

const (
	batchRecords = 128
	batchBytes   = 1 << 20
	// maxHeaders limits the headers of a record that are looked at. Far fewer fit into an event.
	maxHeaders = 1024
)

// cursor decodes one partition's share of a response, a few records at a time.
type cursor struct {
	partition *partition
	response  *response
	batches   transport.BatchReader
	inBatch   bool
	next      int64 // all lower offsets are returned or skipped
	inflated  access.Memory
}

// read returns the next committed records. An undecodable batch ends the cursor, and sets c.batches.Err.
func (c *cursor) read(ctx context.Context, a driver.Access) (records []driver.Record, more bool, _ error) {
	m := &meter{reserve: func(bytes int64) error { return c.inflated.Grow(ctx, a, bytes) }}
	c.batches.Meter = m.wrap
	var w transport.Record
	for size := 0; len(records) < batchRecords && size < batchBytes; {
		if c.inBatch && !c.batches.Control && !c.batches.Aborted && c.batches.Record(&w) {
			if w.Offset >= c.next {
				record, n := c.partition.convert(&w)
				records, size, c.next = append(records, record), size+n, w.Offset+1
			}
			continue
		}
		if c.inBatch && c.batches.Err == nil {
			c.next = max(c.next, c.batches.Last+1) // compaction may have removed the batch's last records
		}
		c.inflated.Release()
		if c.inBatch = c.batches.Next(); !c.inBatch {
			return records, false, m.err
		}
	}
	return records, true, nil
}

// convert copies a record out of the response, and also returns its size.
func (p *partition) convert(w *transport.Record) (_ driver.Record, size int) {
	index, offset := strconv.Itoa(int(p.Index)), strconv.FormatInt(w.Offset, 10)
	in := mapping.Record{
		ID: "partition:" + index + "/offset:" + offset, Source: p.topic.eventSource, Subject: "partition:" + index + "#" + offset,
		Position: []event.Attribute{{Name: "knativekafkapartition", Value: index}, {Name: "knativekafkaoffset", Value: offset}},
		Time:     time.UnixMilli(w.Timestamp), Key: string(w.Key), Value: bytes.Clone(w.Value), Null: w.Null,
	}
	omitted := false
	for name, value := range w.Headers {
		if omitted = len(in.Headers) == maxHeaders; omitted {
			break
		}
		in.Headers = append(in.Headers, event.Attribute{Name: strings.ToLower(string(name)), Value: string(value)})
		size += len(name) + len(value)
	}
	record := mapping.Kafka.Read(&in)
	record.Offset, record.HeadersOmitted = w.Offset, record.HeadersOmitted || omitted
	// The timestamp tells records apart where the ID does not: in a truncated partition, and on brokers without topic IDs.
	record.Name = p.Topic + "/" + p.topic.id + "/" + index + "/" + offset + "/" + strconv.FormatInt(w.Timestamp, 10)
	return record, size + len(w.Key) + len(w.Value)
}

// meter reserves memory while a batch is decompressed, because its size is not known before.
type meter struct {
	from    io.Reader
	reserve func(bytes int64) error
	credit  int
	err     error // of reserve; the batch is not at fault
}

func (m *meter) wrap(from io.Reader) io.Reader {
	m.from, m.credit = from, 0
	return m
}

func (m *meter) Read(p []byte) (int, error) {
	const step = 64 << 10
	if m.credit == 0 {
		if m.err = m.reserve(step); m.err != nil {
			return 0, m.err
		}
		m.credit = step
	}
	n, err := m.from.Read(p[:min(len(p), m.credit)])
	m.credit -= n
	return n, err
}
