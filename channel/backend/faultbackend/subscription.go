package faultbackend

import (
	"context"
	"errors"
	"sync"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// subscription wraps a subscription and injects the faults of its backend's plan.
type subscription struct {
	b          *Backend
	inner      backend.Subscription
	log, group string

	mu    sync.Mutex
	again []*backend.Delivery // duplicates that Receive has yet to return
}

var (
	_ backend.Giver      = (*subscription)(nil)
	_ backend.Rester     = (*subscription)(nil)
	_ backend.Leader     = (*subscription)(nil)
	_ backend.Prefetcher = (*subscription)(nil)
)

// Subscribe implements backend.Subscriber.
func (b *Backend) Subscribe(
	ctx context.Context, log, group string, o backend.Options,
) (backend.Subscription, error) {
	c, f := b.next(Subscribe, log, group)
	if !f.wait(ctx.Done()) {
		return nil, ctx.Err()
	}
	if f.Do == Fail || f.Do == Drop {
		return nil, f.error(c)
	}
	inner, err := b.inner.Subscribe(ctx, log, group, o)
	if err != nil {
		return nil, err
	}
	if f.Do == LoseConfirmation {
		return nil, errors.Join(f.error(c), inner.Close())
	}
	return &subscription{b: b, inner: inner, log: log, group: group}, nil
}

// Receive implements backend.Subscription.
func (s *subscription) Receive(ctx context.Context) (*backend.Delivery, error) {
	for {
		c, f := s.b.next(Receive, s.log, s.group)
		if !f.wait(ctx.Done()) {
			return nil, ctx.Err()
		}
		if f.Do == Fail {
			return nil, f.error(c)
		}
		d := s.takeAgain()
		if d == nil {
			var err error
			if d, err = s.inner.Receive(ctx); err != nil {
				return nil, err
			}
		}
		switch f.Do {
		case LoseConfirmation:
			return nil, f.error(c)
		case Drop:
			continue
		case Duplicate:
			s.putAgain(d)
		}
		return d, nil
	}
}

// Rest implements backend.Rester if the inner subscription does. Faults are injected only into the Receive that follows.
func (s *subscription) Rest(wake func()) bool {
	inner, ok := s.inner.(backend.Rester)
	if !ok {
		return false
	}
	s.mu.Lock()
	again := len(s.again) > 0
	s.mu.Unlock()
	return !again && inner.Rest(wake)
}

// Term implements backend.Leader if the inner subscription does.
func (s *subscription) Term() (term uint64, known bool) {
	if inner, ok := s.inner.(backend.Leader); ok {
		return inner.Term()
	}
	return 0, false
}

// Address implements backend.Giver if the inner subscription does.
func (s *subscription) Address() string {
	if inner, ok := s.inner.(backend.Giver); ok {
		return inner.Address()
	}
	return ""
}

// Give implements backend.Giver if the inner subscription does. No faults are injected.
func (s *subscription) Give(d *backend.Delivery, address string) bool {
	inner, ok := s.inner.(backend.Giver)
	return ok && inner.Give(d, address)
}

// StopPrefetching implements backend.Prefetcher if the inner subscription does.
func (s *subscription) StopPrefetching(ctx context.Context) {
	if inner, ok := s.inner.(backend.Prefetcher); ok {
		inner.StopPrefetching(ctx)
	}
}

func (s *subscription) takeAgain() *backend.Delivery {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.again) == 0 || s.b.isClosed() {
		return nil
	}
	d := s.again[0]
	s.again = s.again[1:]
	return d
}

// putAgain queues a duplicate of d for the next Receive. It copies header and data, because receivers may modify them.
func (s *subscription) putAgain(d *backend.Delivery) {
	twin := *d
	twin.Redelivered = true
	twin.Header = append([]backend.Header(nil), d.Header...)
	twin.Data = append([]byte(nil), d.Data...)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.again = append(s.again, &twin)
}

// Ack implements backend.Subscription.
func (s *subscription) Ack(d *backend.Delivery) error {
	return s.call(Ack, func() error { return s.inner.Ack(d) })
}

// Close implements backend.Subscription.
func (s *subscription) Close() error {
	return s.call(CloseSubscription, func() error {
		s.mu.Lock()
		s.again = nil
		s.mu.Unlock()
		return s.inner.Close()
	})
}

// call is like Backend.call, for operations without a context. Their delay cannot be interrupted.
func (s *subscription) call(op Op, do func() error) error {
	c, f := s.b.next(op, s.log, s.group)
	f.wait(nil)
	return f.apply(c, do, nil)
}
