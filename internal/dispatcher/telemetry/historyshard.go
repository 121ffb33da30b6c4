package telemetry

import (
	"math"
	"slices"
	"sync"
)

// shard is a part of a History.
type shard struct {
	mu                        sync.Mutex
	recent, troubled, sampled ring
	// share of all keys whose events are sampled, in parts of 2^64.
	share uint64
	// trouble has keys of events that were troubled lately, each at the place that its number gives.
	trouble [512]uint64
}

// The total memory of a chunk and of a shard, in bytes: the hops, their index, and keys.
const (
	chunkCost = chunkBytes + 64
	shardCost = 5 << 10
)

func (s *shard) setLimits(l HistoryLimits) {
	chunks := int(max(0, l.MaxBytes/shards-shardCost) / chunkCost)
	troubled, sampled := chunks/4, chunks/4
	if l.Sample == 0 {
		sampled = 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.share = math.MaxUint64; l.Sample < 1 {
		s.share = uint64(l.Sample*(1<<32)) << 32
	}
	s.troubled.setMost(troubled)
	s.sampled.setMost(sampled)
	s.recent.setMost(chunks - troubled - sampled)
}

func (s *shard) add(key uint64, troubled bool, hop []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if troubled {
		s.trouble[s.place(key)] = key
	}
	if old := s.recent.add(key, troubled, hop); old != nil {
		s.keep(old)
	}
}

func (s *shard) place(key uint64) uint64 { return key / shards % uint64(len(s.trouble)) }

// keep copies the troubled and the sampled hops of a chunk that is no longer recent to the other rings.
func (s *shard) keep(old chunk) {
	for e := range old.entries() {
		switch {
		case e.troubled || s.trouble[s.place(e.key)] == e.key:
			s.troubled.add(e.key, e.troubled, e.hop)
		case e.key < s.share:
			s.sampled.add(e.key, false, e.hop)
		}
	}
}

// all returns rows of chunks, in each the newest one first, and since when no hop of a namespace is missing, as
// Unix time in nanoseconds; 0: none was forgotten yet.
func (s *shard) all(namespace string) (rows [][]chunk, since int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range [...]*ring{&s.recent, &s.sampled, &s.troubled} {
		for _, l := range r.lanes {
			row := slices.Clone(l.chunks)
			if slices.Reverse(row); r == &s.recent {
				rows = append(rows, row)
			} else { // These may have come from several lanes, and so out of order.
				rows = slices.AppendSeq(rows, slices.Chunk(row, 1))
			}
		}
	}
	return rows, s.recent.completeSince(namespace)
}

func (s *shard) size() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return shardCost + int64(s.recent.chunks+s.troubled.chunks+s.sampled.chunks)*chunkCost
}
