package natsbackend

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Each partition of an ordered log has a leader. To keep the first process from leading them all, the processes of a group
// announce themselves in the catalog, with a TTL. Each process reads that list and assigns the partitions round-robin:
//
//	partition   0 1 2 3 4 5 ...
//	processes   a b c a b c ...
//
// If a process leads a partition that is assigned to another process, it hands the partition over. It stops receiving, waits for its
// outstanding acks, and releases the lease, so nothing is redelivered. The assignment is only a preference: whoever holds the lease leads.

const (
	// spreadPoll is how often the list of processes is read.
	spreadPoll = 2 * time.Second
	// otherTurns is how many polls we wait for a partition's assigned process to take the lead, before we try ourselves.
	otherTurns = 10
	// standInFor is the minimum time that we keep a partition that we took over because its assigned process did not claim it.
	standInFor = 2 * time.Second
	// yieldWait is how long a leader waits for outstanding acks before handing over its partition. If the acks do not come, the
	// leader keeps the partition and tries again after yieldAgain.
	yieldWait  = 2 * time.Second
	yieldAgain = 30 * time.Second
)

// spreads holds the state for balancing partitions across processes, with one entry per ordered log and consumer group.
type spreads struct {
	mu  sync.Mutex
	all map[string]*spread
}

// spread tracks the processes that share the partitions of one group.
type spread struct {
	lease   *lease
	others  string // wildcard subject that matches all processes' announcements
	first   int    // partition n is assigned to process number (first + n) % the number of processes
	there   atomic.Pointer[[]string]
	members int // this process's subscriptions to partitions other than 0; guarded by spreads.mu
	stop    context.CancelFunc
}

// share is one subscriber's state for balancing partitions across processes. It decides whether this subscriber should lead its partition.
type share struct {
	of        *spreads
	key       string // key in spreads.all; empty for a side log
	partition int
	self      string
	left      int       // polls spent waiting for the assigned process to take the lease
	standsIn  bool      // the assigned process did not take the lease in time, so this process tries instead
	keepUntil time.Time // earliest time to yield the lease
}

// join registers a subscriber to one partition of an ordered log. It announces this process in the catalog, so that the process is assigned
// a share of the log's partitions.
func (s *spreads) join(b *Backend, log, group string) share {
	main, partition, ok := backend.ParsePartition(log)
	if !ok || b.config.Server != nil { // an embedded server has no other process to share with
		return share{}
	}
	h := share{of: s, key: main + "\x00" + group, partition: partition, self: string(b.holder)}
	// Partition 0 may be the log's only partition, with nothing to balance. Leave the announcement to the other partitions.
	if partition == 0 {
		return h
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	one := s.all[h.key]
	if one == nil {
		name := hashed(h.key)
		one = &spread{
			lease:  b.newLease("there."+name+"."+h.self, b.config.AckWait+leaseSlack),
			others: b.names.lease("there." + name + ".*"),
			first:  int(binary.LittleEndian.Uint16([]byte(name))),
		}
		var ctx context.Context
		ctx, one.stop = context.WithCancel(b.ctx)
		if !b.spawn(func() { one.run(ctx) }) {
			one.stop()
			return share{}
		}
		if s.all == nil {
			s.all = make(map[string]*spread)
		}
		s.all[h.key] = one
	}
	one.members++
	return h
}

func (h *share) leave() {
	if h.key == "" || h.partition == 0 {
		return
	}
	h.of.mu.Lock()
	defer h.of.mu.Unlock()
	if one := h.of.all[h.key]; one != nil {
		if one.members--; one.members == 0 {
			one.stop()
			delete(h.of.all, h.key)
		}
	}
}

// isOthers reports whether the partition is assigned to another process.
func (h *share) isOthers() bool {
	if h.key == "" {
		return false
	}
	h.of.mu.Lock()
	one := h.of.all[h.key]
	h.of.mu.Unlock()
	if one == nil {
		return false
	}
	there := one.there.Load()
	if there == nil || !slices.Contains(*there, h.self) {
		return false
	}
	return (*there)[(one.first+h.partition)%len(*there)] != h.self
}

// leavesToOther reports whether to hold off from leading a partition, to give the process assigned to it the first chance.
func (h *share) leavesToOther() bool {
	others := h.isOthers()
	if h.left++; h.left < otherTurns && others {
		return true
	}
	h.left, h.standsIn = 0, others
	return false
}

// mayYield reports whether we should hand over a partition that we lead to the process that it is assigned to. We may have just taken the
// partition because its assigned process did not. We then keep it for a while (standInFor), so that some records get delivered.
func (h *share) mayYield() bool {
	if h.standsIn {
		h.standsIn, h.keepUntil = false, time.Now().Add(standInFor)
	}
	return !time.Now().Before(h.keepUntil) && h.isOthers()
}

// run announces this process and reads the list of processes, until ctx ends.
func (s *spread) run(ctx context.Context) {
	for {
		// Ignore the error. If our announcement fails, the other processes just take our share of the partitions.
		_ = s.lease.acquire(ctx)
		if there, err := s.processes(ctx); err == nil {
			s.there.Store(&there)
		}
		if !sleep.For(ctx, spreadPoll) {
			s.lease.release(context.WithoutCancel(ctx))
			return
		}
	}
}

// processes returns the announced processes, sorted so that all agree on the order.
//
// It deletes announcements that have outlived their TTL, because a killed server may restore an old one and never expire it. Age
// is measured against the newest announcement, so that only the broker's clock matters.
func (s *spread) processes(ctx context.Context) (there []string, err error) {
	all, err := s.announcements(ctx)
	if err != nil {
		return nil, err
	}
	c := s.lease.c
	for _, m := range all {
		if all[len(all)-1].Time.Sub(m.Time) <= s.lease.ttl {
			there = append(there, string(m.Data))
			continue
		}
		// If the deletion fails, the next poll retries it.
		_, _ = ask(ctx, c.requests, c.limit, func(ctx context.Context) (any, error) {
			return nil, c.stream.DeleteMsg(ctx, m.Sequence)
		})
	}
	slices.Sort(there)
	return slices.Compact(there), nil
}

// announcements returns the catalog messages in which the group's processes declare that they are alive, oldest first.
func (s *spread) announcements(ctx context.Context) (all []*jetstream.RawStreamMsg, err error) {
	c := s.lease.c
	for next := uint64(1); ; {
		m, err := ask(ctx, c.requests, c.limit, func(ctx context.Context) (*jetstream.RawStreamMsg, error) {
			return c.stream.GetMsg(ctx, next, jetstream.WithGetMsgSubject(s.others))
		})
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			return all, nil
		}
		if err != nil {
			return nil, err
		}
		all, next = append(all, m), m.Sequence+1
	}
}

// yield releases the lease once all records returned by Receive are acked, and reports whether it did.
func (o *order) yield() bool {
	if !o.phase.CompareAndSwap(delivering, yielding) {
		return false
	}
	m := o.m
	m.mu.Lock()
	m.returnReady()
	m.forget()
	m.b.rejoin(m) // make the broker drop the open pull requests too
	m.mu.Unlock()
	settled := func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return len(m.held) == 0
	}
	for end := time.Now().Add(yieldWait); !settled(); {
		if time.Now().After(end) || !sleep.For(o.ctx, 10*time.Millisecond) {
			o.share.keepUntil = time.Now().Add(yieldAgain)
			o.phase.CompareAndSwap(yielding, recovering) // stay leader, and refetch the records that returnReady nacked
			return false
		}
	}
	o.phase.Store(waiting)
	o.giveUp()
	return true
}

// returnReady nacks the buffered records that Receive has not returned yet. m.mu must be held.
func (m *member) returnReady() {
	for _, h := range m.ready {
		_ = m.b.nc.Publish(h.reply, nak)
		m.freeLarge(h)
		delete(m.held, h.meta.sequence)
	}
	m.ready, m.readyBytes = nil, 0
}
