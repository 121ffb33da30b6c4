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

// Each partition of an ordered log has a leader, and the first process to come would lead them all.
// So the processes that share a group announce themselves in the catalog, with a TTL like a
// lease's. Each reads that list and computes whose turn each partition is:
//
//	partition   0 1 2 3 4 5 ...
//	processes   a b c a b c ...
//
// A process that leads another's partition yields it: it stops receiving, waits until its received
// records are settled, and releases the lease. That costs no redelivery. The turn only says which
// process should lead; the lease still decides which one does.

const (
	// spreadPoll is how often the list of processes is read.
	spreadPoll = 2 * time.Second
	// otherTurns is for how many polls a free lease is left to the process whose turn it is.
	otherTurns = 10
	// standInFor is how long a process that has then taken the lease keeps it at least.
	standInFor = 2 * time.Second
	// yieldWait limits the wait for received records to be settled. yieldAgain is the pause after
	// such a wait has timed out.
	yieldWait  = 2 * time.Second
	yieldAgain = 30 * time.Second
)

// spreads are the groups whose partitions this process shares with others.
type spreads struct {
	mu  sync.Mutex
	all map[string]*spread
}

// spread is a group of a log with partitions.
type spread struct {
	lease   *lease
	others  string // a subject for the claims of all
	first   int    // whose turn partition 0 is
	there   atomic.Pointer[[]string]
	members int // of other partitions than the first; guarded by spreads.mu
	stop    context.CancelFunc
}

// share is one member's part in a spread.
type share struct {
	of        *spreads
	key       string // "": its log is a side log
	partition int
	self      string
	left      int       // for how many polls the lease was left to another
	standsIn  bool      // it was left in vain, so the next try for the lease is in the other's stead
	keepUntil time.Time // the lease is not yielded before
}

// join is called with each member of an ordered log. A log has several partitions if there is a
// member of any partition but the first.
func (s *spreads) join(b *Backend, log, group string) share {
	main, partition, ok := backend.ParsePartition(log)
	if !ok {
		return share{}
	}
	h := share{of: s, key: main + "\x00" + group, partition: partition, self: string(b.holder)}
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

// isOthers reports whether it is another process's turn to lead the partition.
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

// leavesToOther reports whether a member that does not lead should not try to now.
func (h *share) leavesToOther() bool {
	others := h.isOthers()
	if h.left++; h.left < otherTurns && others {
		return true
	}
	h.left, h.standsIn = 0, others
	return false
}

// mayYield is called while the member delivers. A member that stands in first delivers for a while: were it to yield
// at once, nobody would deliver.
func (h *share) mayYield() bool {
	if h.standsIn {
		h.standsIn, h.keepUntil = false, time.Now().Add(standInFor)
	}
	return !time.Now().Before(h.keepUntil) && h.isOthers()
}

// run announces this process and reads the list of processes, until ctx ends.
func (s *spread) run(ctx context.Context) {
	for {
		// An error shows in the list: a process that is missing there has no turn.
		_ = s.lease.acquire(ctx)
		if there, err := s.look(ctx); err == nil {
			s.there.Store(&there)
		}
		if !sleep.For(ctx, spreadPoll) {
			s.lease.release(context.WithoutCancel(ctx))
			return
		}
	}
}

// look returns the announced processes, sorted so that all agree on the order.
//
// It removes announcements that have outlived their TTL: a killed server may bring back a removed one, and then
// never expires it. Their age is told by the newest announcement, so that only the broker's clock counts.
func (s *spread) look(ctx context.Context) (there []string, err error) {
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
		// If this fails, the next look tries again.
		_, _ = ask(ctx, c.requests, c.limit, func(ctx context.Context) (any, error) {
			return nil, c.stream.DeleteMsg(ctx, m.Sequence)
		})
	}
	slices.Sort(there)
	return slices.Compact(there), nil
}

// announcements returns the group's announcements in the catalog, the newest last.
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

// yield releases the lease once the received records are settled, and reports whether it did.
func (o *order) yield() bool {
	if !o.phase.CompareAndSwap(delivering, yielding) {
		return false
	}
	m := o.m
	m.mu.Lock()
	m.returnReady()
	m.forget()
	m.b.rejoin(m) // so that the broker forgets as well
	m.mu.Unlock()
	settled := func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return len(m.held) == 0
	}
	for end := time.Now().Add(yieldWait); !settled(); {
		if time.Now().After(end) || !sleep.For(o.ctx, 10*time.Millisecond) {
			o.share.keepUntil = time.Now().Add(yieldAgain)
			o.phase.CompareAndSwap(yielding, recovering) // the returned records come again
			return false
		}
	}
	o.phase.Store(waiting)
	o.giveUp()
	return true
}

// returnReady gives back the records that were not received yet. With m.mu held.
func (m *member) returnReady() {
	for _, h := range m.ready {
		_ = m.b.nc.Publish(h.reply, nak)
		m.freeLarge(h)
		delete(m.held, h.meta.sequence)
	}
	m.ready, m.readyBytes = nil, 0
}
