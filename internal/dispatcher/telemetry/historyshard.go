package telemetry

import (
	"math"
	"slices"
	"sync"
)

// shard is one independently locked partition of a History.
type shard struct {
	mu                        sync.Mutex
	recent, troubled, sampled ring
	// share is the sampling rate scaled to 2^64. An event is sampled if its key is below share.
	share uint64
	// trouble caches the keys of events that recently failed, were retried or were slow, so that we keep all their attempts for longer.
	trouble [512]uint64
}

// chunkCost and shardCost are the bytes charged to HistoryLimits.MaxBytes per chunk and per shard, including overhead.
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
	s.troubled.setLimit(troubled)
	s.sampled.setLimit(sampled)
	s.recent.setLimit(chunks - troubled - sampled)
}

func (s *shard) add(key uint64, troubled bool, hop []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if troubled {
		s.trouble[s.slot(key)] = key
	}
	if old := s.recent.add(key, troubled, hop); old != nil {
		s.keep(old)
	}
}

func (s *shard) slot(key uint64) uint64 { return key / shards % uint64(len(s.trouble)) }

// keep saves entries from a chunk that s.recent has evicted. Entries of failed, retried or slow events go to s.troubled, and a
// sample of the rest goes to s.sampled.
func (s *shard) keep(old chunk) {
	for e := range old.entries() {
		switch {
		case e.troubled || s.trouble[s.slot(e.key)] == e.key:
			s.troubled.add(e.key, e.troubled, e.hop)
		case e.key < s.share:
			s.sampled.add(e.key, false, e.hop)
		}
	}
}

// all returns the shard's chunks as several lists, each newest first. It also returns the time, in Unix nanoseconds, since which the
// namespace's history is complete. That time is 0 if nothing has been evicted.
func (s *shard) all(namespace string) (rows [][]chunk, since int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range [...]*ring{&s.recent, &s.sampled, &s.troubled} {
		for _, l := range r.lanes {
			row := slices.Clone(l.chunks)
			if slices.Reverse(row); r == &s.recent {
				rows = append(rows, row)
			} else { // the other rings' chunks may be out of time order, so return each as a list of its own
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
