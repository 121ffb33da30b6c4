package transport

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/segmentio/kafka-go/protocol/fetch"
)

// This file parses fetch responses of fetchVersion. Unlike kafka-go's parser, it copies each record only once, straight from the
// connection's buffer.

// fetchVersion is the last version of a fetch that only the partition's leader answers. From version 11, a leader that becomes a follower
// keeps its readers (KIP-392). If it then loses the new leader, they get neither records nor an error.
const fetchVersion = 10

var errFetch = errors.New("malformed answer to a fetch")

// Fetched is a broker's answer for one partition.
type Fetched struct {
	Partition
	Code    int16
	End     int64 // the high watermark
	Start   int64 // the log start offset
	Stable  int64 // the first offset of an open transaction, or End
	Records []byte

	aborted []abortedTransaction
}

type fetchAnswer struct {
	code    int16
	session int32
	parts   []Fetched
}

// decoder reads big-endian fields from a buffer. It sets bad if the buffer is too short.
type decoder struct {
	b   []byte
	bad bool
}

func (r *decoder) take(n int) []byte {
	if n < 0 || n > len(r.b) {
		r.bad, r.b = true, nil
		return nil
	}
	p := r.b[:n:n]
	r.b = r.b[n:]
	return p
}

func (r *decoder) int16() int16 {
	if p := r.take(2); p != nil {
		return int16(binary.BigEndian.Uint16(p))
	}
	return 0
}

func (r *decoder) int32() int32 {
	if p := r.take(4); p != nil {
		return int32(binary.BigEndian.Uint32(p))
	}
	return 0
}

func (r *decoder) int64() int64 {
	if p := r.take(8); p != nil {
		return int64(binary.BigEndian.Uint64(p))
	}
	return 0
}

// count reads the number of entries that follow. Each takes at least size bytes.
func (r *decoder) count(size int) int {
	n := int(r.int32())
	if n < 0 {
		return 0
	}
	if n > len(r.b)/size {
		r.bad = true
		return 0
	}
	return n
}

func parseFetch(b []byte, into *fetchAnswer) error {
	r := &decoder{b: b}
	r.int32() // throttle time in ms
	into.code, into.session = r.int16(), r.int32()
	into.parts = into.parts[:0]
	for range r.count(6) {
		topic := string(r.take(int(r.int16())))
		for range r.count(30) {
			f := Fetched{Partition: Partition{topic, r.int32()}, Code: r.int16(), End: r.int64()}
			f.Stable, f.Start = r.int64(), r.int64()
			for range r.count(16) {
				f.aborted = append(f.aborted, abortedTransaction{producer: r.int64(), first: r.int64()})
			}
			slices.SortFunc(f.aborted, func(a, b abortedTransaction) int { return cmp.Compare(a.first, b.first) })
			if n := int(r.int32()); n > 0 {
				f.Records = r.take(n)
			}
			into.parts = append(into.parts, f)
		}
	}
	if r.bad {
		return fmt.Errorf("%d bytes: %w", len(b), errFetch)
	}
	return nil
}

// fetchTopics groups partitions by topic.
func fetchTopics(want []fetchTarget) []fetch.RequestTopic {
	var topics []fetch.RequestTopic
	at := make(map[string]int, len(want))
	for _, w := range want {
		i, ok := at[w.Topic]
		if !ok {
			i = len(topics)
			at[w.Topic] = i
			topics = append(topics, fetch.RequestTopic{Topic: w.Topic})
		}
		topics[i].Partitions = append(topics[i].Partitions, fetch.RequestPartition{
			Partition: w.Index, CurrentLeaderEpoch: -1, FetchOffset: w.offset, LogStartOffset: -1, PartitionMaxBytes: w.max,
		})
	}
	return topics
}

// fetchTarget is the offset and byte limit of a fetch from one partition.
type fetchTarget struct {
	Partition
	offset int64
	max    int32
}
