package kafkabackend

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// Kafka keeps a record for as long as the topic's retention says, whether it was read or not. This file deletes the records that
// every group has acked:
//
//	first record                                             last record
//	 |-- removed --|--------- kept ---------------------------|
//	               ^          ^             ^
//	               |          faster group  end of the topic at the previous cleanup
//	               offset of the slowest group, which may belong to another program
//
// For each log, only one process deletes records, to avoid duplicate requests.

// Values of Config.Settled.
const (
	// SettledRemove deletes records once all groups have acked them.
	SettledRemove = "remove"
	// SettledKeep keeps acked records until Config.Retention expires.
	SettledKeep = "keep"
)

// removeInterval is how often acked records are deleted, in multiples of Config.Refresh.
const removeInterval = 10

// segmentBytes is the topics' segment size. Brokers delete only whole segments, so this much acked data per partition may stay on
// disk. Confluent Cloud requires at least 50 MiB.
const segmentBytes = 64 << 20

// remover periodically deletes the records that all groups have acked.
type remover struct {
	b *Backend
	// ends holds each partition's end offset at the previous cleanup. We delete nothing newer, because a consumer group that has only just
	// started may need those records, and may have no committed offset yet to tell us so.
	ends   map[transport.Partition]int64
	logged map[string]bool // errors that were logged already
}

func newRemover(b *Backend) *remover {
	return &remover{b: b, ends: make(map[transport.Partition]int64), logged: make(map[string]bool)}
}

func (r *remover) run() {
	tick := time.NewTicker(removeInterval * r.b.config.Refresh)
	defer tick.Stop()
	for {
		if err := r.runOnce(r.b.life); err != nil && r.b.life.Err() == nil {
			r.complain(err)
		}
		select {
		case <-tick.C:
		case <-r.b.life.Done():
			return
		}
	}
}

func (r *remover) complain(err error) {
	if !r.logged[err.Error()] {
		r.logged[err.Error()] = true
		r.b.config.Logger.Warn("kafka: settled records are not removed", "error", err)
	}
}

// runOnce deletes the records that can be deleted now, and updates the count that Backend.Growing returns.
func (r *remover) runOnce(ctx context.Context) error {
	logs := r.b.removable()
	growing, err := r.remove(ctx, logs)
	r.b.growing.Store(int64(growing))
	return err
}

// remove deletes from the given logs the records that all groups have acked. It returns the number of logs where that failed.
func (r *remover) remove(ctx context.Context, logs []*logEntry) (growing int, err error) {
	if len(logs) == 0 {
		return 0, nil
	}
	left, err := r.removable(ctx, logs)
	if err != nil {
		return len(logs), err
	}
	upto := make(map[transport.Partition]int64, len(left))
	for _, l := range logs {
		if err := r.b.settledByAll(ctx, l, left, upto); err != nil {
			return len(logs), err
		}
	}
	if len(upto) == 0 {
		return 0, nil
	}
	keeps, doubt := r.b.limitByOtherGroups(ctx, upto)
	maps.DeleteFunc(upto, func(p transport.Partition, offset int64) bool { return offset <= left[p].start })
	if err := r.b.deleteRecords(ctx, upto); err != nil {
		for p := range upto {
			keeps[p.Topic] = true
		}
		return len(keeps), errors.Join(err, doubt)
	}
	return len(keeps), doubt
}

// Growing returns the number of logs from which this process should delete acked records, but cannot. Such logs fill the brokers'
// disks.
func (b *Backend) Growing() int { return int(b.growing.Load()) }

// removable returns the logs whose acked records this process is responsible for deleting.
func (b *Backend) removable() (all []*logEntry) {
	peers := b.peers.present()
	if len(peers) == 0 {
		return nil
	}
	for _, e := range b.catalog.made() {
		if (e.Remove || b.config.Settled == SettledRemove) && b.peers.isStill(highestRanked(peers, e.Topic)) {
			all = append(all, e)
		}
	}
	return all
}

// present returns the ids of all peers, or none if this process has not joined.
func (ps *peers) present() (ids []string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.state != joined {
		return nil
	}
	return slices.Collect(maps.Keys(ps.membership.peers))
}

// highestRanked returns the process that is responsible for a topic. It uses the same ranking as the choice of a group's leader.
func highestRanked(peers []string, of string) (first string) {
	for _, id := range peers {
		if first == "" || rank(id, of) > rank(first, of) {
			first = id
		}
	}
	return first
}

// span is a range of offsets in a partition.
type span struct{ start, end int64 }

// removable returns, for each partition, the range of records that existed at the previous cleanup, and so may be deleted.
// Newer records may be needed by a consumer group that has just started, and that we cannot see yet.
func (r *remover) removable(ctx context.Context, logs []*logEntry) (map[transport.Partition]span, error) {
	var all []transport.Partition
	for _, l := range logs {
		leaders, err := r.b.cluster.Leaders(ctx, l.Topic)
		if errors.Is(err, backend.ErrNotFound) {
			continue // deleted meanwhile
		} else if err != nil {
			return nil, err
		}
		for i := range leaders {
			all = append(all, transport.Partition{Topic: l.Topic, Index: int32(i)})
		}
	}
	before := r.ends
	r.ends = r.b.cluster.OffsetsByPartition(transport.Latest, all)
	left := make(map[transport.Partition]span)
	for p, start := range r.b.cluster.OffsetsByPartition(transport.Earliest, all) {
		if end, ok := before[p]; ok && end > start {
			left[p] = span{start, end}
		}
	}
	return left, nil
}

// settledByAll finds, for each of the log's partitions, the offset up to which all groups have acked. It stores the offsets in "upto".
func (b *Backend) settledByAll(ctx context.Context, l *logEntry, left map[transport.Partition]span, upto map[transport.Partition]int64) error {
	of := make(map[transport.Partition]int64)
	most := int32(0)
	for p, s := range left {
		if p.Topic == l.Topic {
			of[p] = s.end
			most = max(most, p.Index+1)
		}
	}
	if len(of) == 0 {
		return nil
	}
	if own := l.ownGroup(); own != "" {
		if _, made := b.catalog.lookupGroup(l.Incarnation, own); !made {
			return nil // delete nothing: the group that reads this side log does not exist yet, and will need all records
		}
	}
	for _, g := range b.catalog.groupsOf(l.Incarnation) {
		at, err := b.positions(ctx, l, g, int(most))
		if err != nil {
			return err
		}
		for p := range of {
			of[p] = min(of[p], at[p.Index].prefix)
		}
	}
	for p, offset := range of {
		if offset > left[p].start {
			upto[p] = offset
		}
	}
	return nil
}

// deleteRecords removes all records before the given offsets.
func (b *Backend) deleteRecords(ctx context.Context, upto map[transport.Partition]int64) error {
	leaders := make(map[*transport.Broker]map[transport.Partition]int64)
	for p, offset := range upto {
		leader, err := b.cluster.Leader(ctx, p)
		if errors.Is(err, backend.ErrNotFound) {
			continue
		} else if err != nil {
			return err
		}
		if leaders[leader] == nil {
			leaders[leader] = make(map[transport.Partition]int64)
		}
		leaders[leader][p] = offset
	}
	var errs []error
	for leader, of := range leaders {
		errs = append(errs, leader.DeleteRecords(ctx, of))
	}
	return errors.Join(errs...)
}
