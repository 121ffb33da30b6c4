package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/segmentio/kafka-go/compress"
)

// Layout of a record batch in format 2 (Kafka documentation, section "Record Batch"). This package encodes batches itself,
// because kafka-go copies every record several times and does not expose a batch's last offset.

const (
	BatchHeaderBytes = 61
	batchLengthAt    = 8
	batchMagicAt     = 16
	batchCRCAt       = 17
	batchAttrAt      = 21
	batchLastAt      = 23
	batchFirstTime   = 27
	batchMaxTime     = 35
	batchProducerAt  = 43
	batchCountAt     = 57

	attrCompression = 7
	attrAppendTime  = 1 << 3
	attrTransaction = 1 << 4
	attrControl     = 1 << 5
)

// maxInflated limits the size of a batch after decompression, in bytes. The batch may come from another program.
const maxInflated = 64 << 20

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum returns the CRC-32C of b, as used in batch headers.
func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

var errBatch = errors.New("malformed record batch")

// BeginBatch appends the header of a batch. EndBatch completes it.
func BeginBatch(dst []byte) []byte { return append(dst, make([]byte, BatchHeaderBytes)...) }

// EndBatch fills in the header of the batch at dst[from:], which holds the given number of records.
func EndBatch(dst []byte, from, records int, now int64) {
	b := dst[from:]
	binary.BigEndian.PutUint32(b[batchLengthAt:], uint32(len(b)-batchMagicAt+4))
	binary.BigEndian.PutUint32(b[12:], ^uint32(0)) // leader epoch: any
	b[batchMagicAt] = 2
	binary.BigEndian.PutUint32(b[batchLastAt:], uint32(records-1))
	binary.BigEndian.PutUint64(b[batchFirstTime:], uint64(now))
	binary.BigEndian.PutUint64(b[batchMaxTime:], uint64(now))
	for i := batchProducerAt; i < batchCountAt; i++ { // no producer id, epoch, sequence
		b[i] = 0xff
	}
	binary.BigEndian.PutUint32(b[batchCountAt:], uint32(records))
	binary.BigEndian.PutUint32(b[batchCRCAt:], checksum(b[batchAttrAt:]))
}

// ChecksumHolds reports whether a batch's checksum matches its content.
func ChecksumHolds(batch []byte) bool {
	return checksum(batch[batchAttrAt:]) == binary.BigEndian.Uint32(batch[batchCRCAt:])
}

// SpoilChecksum corrupts a batch's checksum, so that brokers refuse it.
func SpoilChecksum(batch []byte) { batch[batchCRCAt] ^= 0xff }

// wireHeader is a header of a record, as it is on the wire.
type wireHeader struct{ name, value []byte }

// Record is a record of a batch. Its slices point into the batch's buffer.
type Record struct {
	Offset     int64
	Timestamp  int64 // milliseconds
	Key, Value []byte
	Null       bool // the value is absent, and not just empty
	headers    []wireHeader
}

// Headers yields the names and values of the record's headers, as they are on the wire.
func (w *Record) Headers(yield func(name, value []byte) bool) {
	for _, h := range w.headers {
		if !yield(h.name, h.value) {
			return
		}
	}
}

// BatchReader walks the batches of a fetched record set.
type BatchReader struct {
	Err error
	// Meter, if set, wraps the decompressor of each batch, so that the caller can account for the memory.
	Meter  func(io.Reader) io.Reader
	unread []byte

	// The following fields describe the current batch, and are set by Next.
	First, Last int64 // offsets
	Control     bool
	// Transactional says that the batch was written in a transaction, and Aborted that this transaction was aborted. Only a reader from
	// Fetched.Batches can detect aborts.
	Transactional, Aborted bool

	aborts             aborts
	attributes         int16
	firstTime, maxTime int64
	records            []byte
	left               int
	headers            []wireHeader
}

// ReadBatches returns a reader of a record set. The Records that it yields point into the given slice.
func ReadBatches(records []byte) BatchReader { return BatchReader{unread: records} }

// Next advances to the next batch. It returns false if that batch is incomplete, which happens when a broker truncates the last batch.
func (r *BatchReader) Next() bool {
	if r.Err == nil && len(r.unread) > batchMagicAt && r.unread[batchMagicAt] != 2 { // older formats can be shorter than a batch's header
		r.Err = fmt.Errorf("version %d: %w", r.unread[batchMagicAt], errBatch)
	}
	if r.Err != nil || len(r.unread) < BatchHeaderBytes {
		return false
	}
	length := int64(int32(binary.BigEndian.Uint32(r.unread[batchLengthAt:]))) + 12
	if length > int64(len(r.unread)) {
		return false
	}
	if length < BatchHeaderBytes {
		r.Err = fmt.Errorf("%d bytes: %w", length, errBatch)
		return false
	}
	b := r.unread[:length]
	r.unread = r.unread[length:]
	if !ChecksumHolds(b) {
		r.Err = fmt.Errorf("checksum: %w", errBatch)
		return false
	}
	r.First = int64(binary.BigEndian.Uint64(b))
	r.Last = r.First + int64(int32(binary.BigEndian.Uint32(b[batchLastAt:])))
	r.attributes = int16(binary.BigEndian.Uint16(b[batchAttrAt:]))
	r.Control = r.attributes&attrControl != 0
	r.Transactional = r.attributes&attrTransaction != 0
	r.Aborted = r.Transactional && r.aborts.covers(int64(binary.BigEndian.Uint64(b[batchProducerAt:])), r.Last, r.Control)
	r.firstTime = int64(binary.BigEndian.Uint64(b[batchFirstTime:]))
	r.maxTime = int64(binary.BigEndian.Uint64(b[batchMaxTime:]))
	r.left = int(int32(binary.BigEndian.Uint32(b[batchCountAt:])))
	if r.Last < r.First || r.left < 0 {
		r.Err = fmt.Errorf("offsets %d to %d, %d records: %w", r.First, r.Last, r.left, errBatch)
		return false
	}
	r.records, r.Err = r.inflate(b[BatchHeaderBytes:])
	return r.Err == nil
}

func (r *BatchReader) inflate(b []byte) ([]byte, error) {
	c := compress.Compression(r.attributes & attrCompression)
	if c == 0 {
		return b, nil
	}
	codec := c.Codec()
	if codec == nil {
		return nil, fmt.Errorf("compression %d: %w", c, errBatch)
	}
	d := codec.NewReader(bytes.NewReader(b))
	defer d.Close()
	limited := io.LimitReader(d, maxInflated+1)
	if r.Meter != nil {
		limited = r.Meter(limited)
	}
	plain, err := io.ReadAll(limited)
	if err != nil {
		return nil, fmt.Errorf("decompress: %w", errors.Join(err, errBatch))
	}
	if len(plain) > maxInflated {
		return nil, fmt.Errorf("more than %d bytes decompressed: %w", maxInflated, errBatch)
	}
	return plain, nil
}

// Record reads the batch's next record into w. w's headers are valid until the next call.
func (r *BatchReader) Record(w *Record) bool {
	if r.left == 0 || r.Err != nil {
		return false
	}
	r.left--
	n, b, ok := varint(r.records)
	if !ok || n < 1 || n > int64(len(b)) {
		r.Err = fmt.Errorf("record length: %w", errBatch)
		return false
	}
	r.records = b[n:]
	if !r.parse(w, b[1:n]) { // skip the unused attributes byte
		r.Err = fmt.Errorf("record: %w", errBatch)
		return false
	}
	return true
}

func (r *BatchReader) parse(w *Record, b []byte) bool {
	var delta, offset, count int64
	var ok bool
	if delta, b, ok = varint(b); !ok {
		return false
	}
	if offset, b, ok = varint(b); !ok || offset < 0 || offset > r.Last-r.First {
		return false
	}
	w.Offset, w.Timestamp = r.First+offset, r.firstTime+delta
	if r.attributes&attrAppendTime != 0 {
		w.Timestamp = r.maxTime
	}
	if w.Key, _, b, ok = field(b); !ok {
		return false
	}
	if w.Value, w.Null, b, ok = field(b); !ok {
		return false
	}
	if count, b, ok = varint(b); !ok || count < 0 || count > int64(len(b))/2 {
		return false
	}
	r.headers = r.headers[:0]
	for range count {
		var h wireHeader
		if h.name, _, b, ok = field(b); !ok {
			return false
		}
		if h.value, _, b, ok = field(b); !ok {
			return false
		}
		r.headers = append(r.headers, h)
	}
	w.headers = r.headers
	return len(b) == 0
}

// field reads a length-prefixed byte string. A negative length means null.
func field(b []byte) (value []byte, null bool, rest []byte, ok bool) {
	n, b, ok := varint(b)
	if !ok || n > int64(len(b)) {
		return nil, false, nil, false
	}
	if n < 0 {
		return nil, true, b, true
	}
	return b[:n:n], false, b[n:], true
}

func varint(b []byte) (int64, []byte, bool) {
	v, n := binary.Varint(b)
	if n <= 0 {
		return 0, nil, false
	}
	return v, b[n:], true
}

func varintSize(v int64) int {
	u := uint64(v<<1) ^ uint64(v>>63)
	n := 1
	for ; u >= 0x80; u >>= 7 {
		n++
	}
	return n
}

// AppendRecord appends a record without headers to a batch, at the given index. For events, use appendEvent, which avoids a copy.
func AppendRecord(dst []byte, delta int, key, value []byte) []byte {
	n := 1 + 1 + varintSize(int64(delta)) + varintSize(int64(len(key))) + len(key) + 1
	if value == nil {
		n++ // one byte for the length -1, which means null
	} else {
		n += varintSize(int64(len(value))) + len(value)
	}
	dst = binary.AppendVarint(dst, int64(n))
	dst = append(dst, 0, 0) // attributes, timestamp delta
	dst = binary.AppendVarint(dst, int64(delta))
	dst = binary.AppendVarint(dst, int64(len(key)))
	dst = append(dst, key...)
	if value == nil {
		dst = binary.AppendVarint(dst, -1)
	} else {
		dst = binary.AppendVarint(dst, int64(len(value)))
		dst = append(dst, value...)
	}
	return append(dst, 0)
}
