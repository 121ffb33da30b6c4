package swapbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Failed subscribes are retried with a backoff that grows from joinPause to joinPauseMax.
const (
	joinPause    = 100 * time.Millisecond
	joinPauseMax = 5 * time.Second
	// placementPoll is how often Receive checks where a log has gone, after a move has deleted it on the old backend.
	placementPoll = 10 * time.Millisecond
)

// subscription merges a group's subscriptions on all backends that hold records of its log.
//
//	Backend.Set --> subscribes on the log's new backends, and unsubscribes from those no longer read (see adapt)
//	Receive     <-- reads a single backend directly, or several backends through one goroutine each
type subscription struct {
	b          *Backend
	log, group string
	options    backend.Options

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc

	reading atomic.Pointer[reading]
	feeds   atomic.Pointer[[]*feed] // the open feeds, whose records can still be acked

	adapting, stale atomic.Bool
	at              atomic.Pointer[Place] // the last placement for which subscribing succeeded on every backend
	running         sync.WaitGroup        // tracks the adapt goroutine
	closed          bool                  // guarded by b.mu
	over            atomic.Bool           // the log was deleted; set with b.mu held

	joining sync.Mutex // serializes calls to join

	mu      sync.Mutex
	left    []*backend.Delivery // received from a backend just as the placement changed; Receive returns these first
	some    atomic.Bool         // whether len(left) > 0; readable without mu
	resting func()              // the function passed to Rest, or nil
	wake    func()              // s.rouse, cached to avoid an allocation per Rest
}

// feed is the subscription on one of the backends.
type feed struct {
	member string
	sub    backend.Subscription
	// incarnation is the log's unique ID on this backend, used to route acks here. It is nil until the first delivery.
	incarnation atomic.Pointer[backend.Incarnation]
	over        atomic.Bool // the log has left the backend, and was deleted there
}

// received remembers the log's unique ID on this backend. Every delivery carries that ID, so Ack can tell which backend it came from.
func (f *feed) received(d *backend.Delivery) {
	if f.incarnation.Load() == nil {
		i := d.Incarnation
		f.incarnation.Store(&i)
	}
}

var (
	_ backend.Giver      = (*subscription)(nil)
	_ backend.Rester     = (*subscription)(nil)
	_ backend.Leader     = (*subscription)(nil)
	_ backend.Prefetcher = (*subscription)(nil)
)

// Subscribe implements backend.Subscriber. It succeeds once it has subscribed on one backend, and retries the others in the
// background. A partitioned log needs one subscription per partition; see backend.Partition.
func (b *Backend) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	s := &subscription{b: b, log: log, group: group, options: o}
	s.wake = s.rouse
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.feeds.Store(new([]*feed))
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		s.cancel()
		return nil, backend.ErrClosed
	}
	main := backend.MainLog(log)
	if b.subs[main] == nil {
		b.subs[main] = make(map[*subscription]struct{})
	}
	b.subs[main][s] = struct{}{}
	b.mu.Unlock()
	all, err := s.join(ctx, b.Place(log))
	if s.reading.Load() == nil {
		return nil, errors.Join(err, s.Close())
	}
	if !all {
		b.mu.Lock()
		s.follow()
		b.mu.Unlock()
	}
	return s, nil
}

// Receive implements backend.Subscription.
func (s *subscription) Receive(ctx context.Context) (*backend.Delivery, error) {
	for {
		if s.ctx.Err() != nil {
			return nil, backend.ErrClosed
		}
		if s.over.Load() {
			return nil, fmt.Errorf("log %s was deleted: %w", s.log, backend.ErrNotFound)
		}
		if d := s.leftover(ctx); d != nil {
			return d, nil
		}
		r := s.reading.Load()
		d, err := r.receive(ctx)
		if err == nil {
			return d, nil
		}
		switch {
		case s.ctx.Err() != nil:
			return nil, backend.ErrClosed
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case r.ctx.Err() != nil:
			// The log has moved. Wait until s.reading has been replaced, and then receive from the new backends.
			if s.reading.Load() == r {
				r.running.Wait()
				sleep.For(ctx, time.Millisecond)
			}
		case errors.Is(err, backend.ErrNotFound) && (s.gone(r) || r.ctx.Err() != nil):
			// The log has moved and was deleted here. Keep retrying until this process learns of the new backend.
			sleep.For(ctx, placementPoll)
		default:
			return nil, err
		}
	}
}

// gone reports whether the subscription receives only from a backend that the log is leaving or has left.
func (s *subscription) gone(r *reading) bool {
	p, at := s.b.Place(s.log), s.at.Load()
	if !p.named || len(r.feeds) != 1 {
		return false
	}
	return at == nil || !at.Equal(p) || slices.Contains(p.Former, r.feeds[0].member)
}

// Rest implements backend.Rester: it calls wake() when a record may be ready. It declines while several backends are being read.
func (s *subscription) Rest(wake func()) bool {
	r := s.reading.Load()
	if len(r.feeds) != 1 || s.some.Load() {
		return false
	}
	f, ok := r.feeds[0].sub.(backend.Rester)
	if !ok {
		return false
	}
	s.mu.Lock()
	s.resting = wake
	s.mu.Unlock()
	if !f.Rest(s.wake) && s.takeResting() != nil {
		return false
	}
	// The log may have moved, or the subscription ended, just before the callback was registered. Send the missed wakeup now.
	if s.reading.Load() != r || s.ctx.Err() != nil || s.over.Load() {
		s.rouse()
	}
	return true
}

// Term implements backend.Leader by asking the backend that the subscription reads from. During a move, a side log may be read from several
// backends, and Term then returns known=false. An ordered main log is always read from one backend at a time.
func (s *subscription) Term() (term uint64, known bool) {
	var from *feed
	for _, f := range s.reading.Load().feeds {
		switch {
		case f.over.Load():
		case from != nil:
			return 0, false
		default:
			from = f
		}
	}
	if from == nil {
		return 0, false
	}
	f, known := from.sub.(backend.Leader)
	if !known || s.ctx.Err() != nil || s.over.Load() {
		return 0, known
	}
	return f.Term()
}

// Address implements backend.Giver. It returns "" while the subscription reads from several backends.
func (s *subscription) Address() string {
	r := s.reading.Load()
	if len(r.feeds) != 1 {
		return ""
	}
	if f, ok := r.feeds[0].sub.(backend.Giver); ok {
		return f.Address()
	}
	return ""
}

// Give implements backend.Giver.
func (s *subscription) Give(d *backend.Delivery, address string) bool {
	f := s.feedOf(d)
	if f == nil {
		return false
	}
	to, ok := f.sub.(backend.Giver)
	return ok && to.Give(d, address)
}

// StopPrefetching implements backend.Prefetcher.
func (s *subscription) StopPrefetching(ctx context.Context) {
	for _, f := range s.reading.Load().feeds {
		if inner, ok := f.sub.(backend.Prefetcher); ok {
			inner.StopPrefetching(ctx)
		}
	}
}

// rouse tells an idle consumer to call Receive again, if it has registered a callback with Rest.
func (s *subscription) rouse() {
	if wake := s.takeResting(); wake != nil {
		wake()
	}
}

// takeResting removes and returns the consumer's wakeup callback (see Rest), or nil.
func (s *subscription) takeResting() func() {
	s.mu.Lock()
	defer s.mu.Unlock()
	wake := s.resting
	s.resting = nil
	return wake
}

func (s *subscription) leftover(ctx context.Context) *backend.Delivery {
	if !s.some.Load() || ctx.Err() != nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.left) == 0 {
		return nil
	}
	d := s.left[0]
	s.left = s.left[1:]
	s.some.Store(len(s.left) > 0)
	return d
}

// Ack implements backend.Subscription.
func (s *subscription) Ack(d *backend.Delivery) error {
	if f := s.feedOf(d); f != nil {
		return f.sub.Ack(d)
	}
	return nil // nothing to ack: closing the subscription on d's backend already returned d to the broker
}

// feedOf returns the underlying subscription that delivered d, or nil if it has been closed.
func (s *subscription) feedOf(d *backend.Delivery) *feed {
	for _, f := range *s.feeds.Load() {
		if i := f.incarnation.Load(); i != nil && *i == d.Incarnation {
			return f
		}
	}
	return nil
}

// Close implements backend.Subscription.
func (s *subscription) Close() error {
	s.b.mu.Lock()
	if s.closed {
		s.b.mu.Unlock()
		return nil
	}
	s.closed = true
	main := backend.MainLog(s.log)
	delete(s.b.subs[main], s)
	if len(s.b.subs[main]) == 0 {
		delete(s.b.subs, main)
	}
	s.b.mu.Unlock()
	s.cancel()
	s.running.Wait()
	if r := s.reading.Load(); r != nil {
		r.end()
		r.running.Wait()
	}
	s.rouse()
	var errs []error
	for _, f := range *s.feeds.Load() {
		errs = append(errs, f.sub.Close())
	}
	return errors.Join(errs...)
}
