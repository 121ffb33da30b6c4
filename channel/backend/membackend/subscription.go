package membackend

import (
	"context"
	"fmt"
	"strconv"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// subscription is one member of a group.
type subscription struct {
	b      *Backend
	name   string
	log    *log
	group  *group
	window int
	held   map[*pending]struct{} // this member's unacked records; guarded by the store's lock
	// given queues the records that other subscriptions have forwarded to this one with Give.
	given   []*backend.Delivery
	address string
	closed  bool

	affinity *backend.Affinity
}

var (
	_ backend.Giver  = (*subscription)(nil)
	_ backend.Rester = (*subscription)(nil)
	_ backend.Leader = (*subscription)(nil)
)

// Subscribe implements backend.Subscriber.
func (b *Backend) Subscribe(
	ctx context.Context, log, name string, o backend.Options,
) (backend.Subscription, error) {
	if o.Window == 0 {
		o.Window = 64
	}
	var s *subscription
	err := b.do(ctx, func() error {
		if err := b.checkNotLost(log); err != nil {
			return err
		}
		l, g, err := b.store.group(log, name)
		if err != nil {
			return err
		}
		s = &subscription{
			b: b, name: name, log: l, group: g,
			window: o.Window, affinity: o.Affinity, held: make(map[*pending]struct{}),
		}
		b.subs[s] = struct{}{}
		b.store.members++
		s.address = strconv.Itoa(b.store.members)
		b.store.byAddress[s.address] = s
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("subscribe: %w", err)
	}
	return s, nil
}

// Receive implements backend.Subscription.
func (s *subscription) Receive(ctx context.Context) (*backend.Delivery, error) {
	for {
		d, changed, err := s.next()
		if d != nil || err != nil {
			return d, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// next returns the next record. If there is none, it returns a channel on which to wait before calling next again.
func (s *subscription) next() (*backend.Delivery, <-chan struct{}, error) {
	st := s.b.store
	st.mu.Lock()
	defer st.mu.Unlock()
	switch {
	case s.closed || s.b.closed:
		return nil, nil, fmt.Errorf("receive: %w", backend.ErrClosed)
	case st.logs[s.log.name] != s.log || s.log.groups[s.name] != s.group:
		if err := s.b.checkNotLost(s.log.name); err != nil {
			return nil, nil, fmt.Errorf("receive: %w", err)
		}
		return nil, nil, fmt.Errorf("receive from group %s of log %s: %w", s.name, s.log.name, backend.ErrNotFound)
	case s.b.cut:
		return nil, st.changed, nil
	case s.wasGiven():
		d := s.given[0]
		s.given = s.given[1:]
		return d, nil, nil
	case s.holding() >= s.window:
		return nil, st.changed, nil
	}
	d := st.deliver(s.log, s.group, s)
	if d != nil {
		s.held[d.Token.(*pending)] = struct{}{}
	}
	return d, st.changed, nil
}

// Rest implements backend.Rester.
func (s *subscription) Rest(wake func()) bool {
	st := s.b.store
	st.mu.Lock()
	defer st.mu.Unlock()
	switch {
	case s.closed || s.b.closed, st.logs[s.log.name] != s.log || s.log.groups[s.name] != s.group:
		return false
	case !s.b.cut && (s.wasGiven() || s.holding() < s.window && st.delivers(s.log, s.group, s)):
		return false
	}
	st.resting[s] = wake
	return true
}

// Address implements backend.Giver.
func (s *subscription) Address() string { return s.address }

// Give implements backend.Giver.
func (s *subscription) Give(d *backend.Delivery, address string) bool {
	st := s.b.store
	st.mu.Lock()
	defer st.mu.Unlock()
	p, ours := d.Token.(*pending)
	if !ours || p.holder != s || s.closed || s.b.closed || s.b.cut {
		return false
	}
	delete(s.held, p)
	if to := st.byAddress[address]; to != nil && to.group == s.group && !to.b.cut {
		p.holder = to
		to.held[p] = struct{}{}
		to.given = append(to.given, d)
	} else {
		p.holder, s.group.free = nil, 0
	}
	st.wake()
	return true
}

// wasGiven reports whether s has a record to receive that another subscription forwarded to it. It first discards forwarded records that s
// no longer owns.
func (s *subscription) wasGiven() bool {
	for len(s.given) > 0 {
		if p, _ := s.given[0].Token.(*pending); p.holder == s {
			return true
		}
		s.given = s.given[1:]
	}
	return false
}

// Term implements backend.Leader.
func (s *subscription) Term() (term uint64, known bool) {
	to := s.affinity.Target()
	preferred := to != nil && to.LedHere()
	st := s.b.store
	st.mu.Lock()
	defer st.mu.Unlock()
	gone := st.logs[s.log.name] != s.log || s.log.groups[s.name] != s.group
	if s.closed || s.b.closed || s.b.cut || gone || !s.log.ordered {
		return 0, true
	}
	if owner := s.group.owner; preferred && owner != nil && owner.b != s.b && owner.holding() == 0 {
		st.leave(s.group, owner)
	}
	if !s.group.owns(s) {
		return 0, true
	}
	return s.group.term, true
}

// holding returns the number of unacked records that are still assigned to s, and removes all others from s.held.
func (s *subscription) holding() int {
	for p := range s.held {
		if p.holder != s {
			delete(s.held, p)
		}
	}
	return len(s.held)
}

// Ack implements backend.Subscription.
func (s *subscription) Ack(d *backend.Delivery) error {
	st := s.b.store
	st.mu.Lock()
	defer st.mu.Unlock()
	p, ours := d.Token.(*pending)
	if !ours {
		return fmt.Errorf("ack: a delivery of another backend: %w", backend.ErrNotFound)
	}
	delete(s.held, p)
	if s.closed || s.b.closed || s.b.cut {
		return nil // simulate a lost ack on a closed or broken connection; the record will be redelivered
	}
	st.ack(s.log, s.group, p)
	return nil
}

// Close implements backend.Subscription.
func (s *subscription) Close() error {
	st := s.b.store
	st.mu.Lock()
	defer st.mu.Unlock()
	if s.closed {
		return nil
	}
	s.closed = true
	delete(s.b.subs, s)
	delete(st.byAddress, s.address)
	st.leave(s.group, s)
	return nil
}
