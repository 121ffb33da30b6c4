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

// The first and the longest pause between attempts to subscribe on a member.
const (
	joinPause    = 100 * time.Millisecond
	joinPauseMax = 5 * time.Second
	// toldPause is how often Receive checks whether Set has announced the move that deleted the log.
	toldPause = 10 * time.Millisecond
)

// subscription is a member of a group on each backend that has records of its log.
//
//	Set --> follow --> adapt: open new feeds, read them with the rest, close obsolete feeds
//	                      |
//	                      v
//	Receive <---------- reading: one feed, directly; or several, by a goroutine each
type subscription struct {
	b          *Backend
	log, group string
	options    backend.Options

	ctx    context.Context // ends with Close
	cancel context.CancelFunc

	reading atomic.Pointer[reading]
	feeds   atomic.Pointer[[]*feed] // open ones, whose records can be acked

	adapting, stale atomic.Bool
	at              atomic.Pointer[Place] // the last place on all of whose members it has subscribed
	running         sync.WaitGroup        // adapt
	closed          bool                  // guarded by b.mu
	over            atomic.Bool           // its log was deleted; set with b.mu held

	joining sync.Mutex // held by join

	mu      sync.Mutex
	left    []*backend.Delivery // received by a goroutine that was stopped, and not handed out yet
	some    atomic.Bool         // left is not empty
	resting func()              // the function passed to Rest, or nil
	wake    func()              // rouse, made once
}

// feed is the subscription on one of the backends.
type feed struct {
	member string
	sub    backend.Subscription
	// incarnation of the log there, once it is known by a record.
	incarnation atomic.Pointer[backend.Incarnation]
	over        atomic.Bool // the log has left the member, and was deleted there
}

// received remembers that d came from this feed, which has to ack it.
func (f *feed) received(d *backend.Delivery) {
	if f.incarnation.Load() == nil {
		i := d.Incarnation
		f.incarnation.Store(&i)
	}
}

var (
	_ backend.Giver  = (*subscription)(nil)
	_ backend.Rester = (*subscription)(nil)
	_ backend.Leader = (*subscription)(nil)
)

// Subscribe implements backend.Subscriber. It succeeds once it has subscribed on one member; the
// others follow as soon as they can be reached. A log that has several partitions is read by a
// subscription to each: see backend.Partition.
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

// follow starts to adapt the subscription to where its log is now. It is called with b.mu held,
// and does not wait.
func (s *subscription) follow() {
	s.stale.Store(true)
	if !s.closed && !s.over.Load() && s.adapting.CompareAndSwap(false, true) {
		s.running.Go(s.adapt)
	}
}

// place returns where the log is, and false if it was deleted.
func (s *subscription) place() (p Place, is bool) {
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	return s.b.place(s.log), !s.over.Load()
}

// finish ends the subscription, as its log was deleted: Receive returns ErrNotFound, even if a
// member still has records, or has a new log of the same name.
func (s *subscription) finish() {
	if r := s.reading.Load(); r != nil {
		r.end()
	}
	s.rouse()
}

func (s *subscription) adapt() {
	backoff := sleep.Backoff{First: joinPause, Max: joinPauseMax}
	for {
		s.stale.Store(false)
		place, is := s.place()
		if !is {
			return
		}
		all, err := s.join(s.ctx, place)
		if all {
			s.adapting.Store(false)
			if !s.stale.Load() || !s.adapting.CompareAndSwap(false, true) {
				return
			}
			backoff.Reset()
			continue
		}
		if s.ctx.Err() != nil {
			return
		}
		pause := backoff.Next()
		s.b.logger.Warn("cannot receive from everywhere a log is; trying again",
			"log", s.log, "subscription", s.group, "pause", pause, "error", err)
		if !sleep.For(s.ctx, pause) {
			return
		}
	}
}

// joined reports whether the subscription receives from all members that the log's place names. It
// is called with b.mu held.
func (s *subscription) joined() bool {
	at := s.at.Load()
	return at != nil && at.Equal(s.b.place(s.log))
}

// join subscribes on all members that p names, and reports whether that succeeded on all.
func (s *subscription) join(ctx context.Context, p Place) (all bool, err error) {
	s.joining.Lock()
	defer s.joining.Unlock()
	var errs []error
	var wanted []*feed
	for _, name := range p.read() {
		f, err := s.open(ctx, name, slices.Contains(p.Former, name))
		if err != nil {
			errs = append(errs, err)
		}
		if f != nil {
			wanted = append(wanted, f)
		}
	}
	if len(errs) == 0 || len(wanted) > 0 {
		s.read(wanted)
	}
	if len(errs) > 0 {
		return false, errors.Join(errs...)
	}
	s.at.Store(&p)
	return true, nil
}

// aside reports whether this is a subscription to a side log.
func (s *subscription) aside() bool { return isAside(s.log) }

// isAside reports whether a log is a side log, and neither a channel's nor a partition of that.
func isAside(log string) bool { return backend.MainLog(log) != log && !backend.IsPartition(log) }

// open returns the feed of a member. It is nil if the log had left the member before the group was
// made, so that there are no records for it.
func (s *subscription) open(ctx context.Context, member string, former bool) (*feed, error) {
	for _, f := range *s.feeds.Load() {
		if f.member == member {
			return f, nil
		}
	}
	m, err := s.b.open(member)
	if err != nil {
		return nil, err
	}
	sub, err := m.Subscribe(ctx, s.log, s.group, s.options)
	if errors.Is(err, backend.ErrNotFound) {
		if former {
			return nil, nil
		}
		if s.aside() { // it is made where its log has moved to
			if err = backend.EnsureSideLog(ctx, m, s.log); err == nil {
				sub, err = m.Subscribe(ctx, s.log, s.group, s.options)
			}
		}
	}
	if err != nil {
		return nil, err
	}
	f := &feed{member: member, sub: sub}
	open := append(slices.Clone(*s.feeds.Load()), f)
	s.feeds.Store(&open)
	return f, nil
}

// read replaces the feeds that are received from, and closes the others.
func (s *subscription) read(wanted []*feed) {
	old := s.reading.Load()
	if old != nil && slices.Equal(old.feeds, wanted) && !s.leaving(wanted) {
		return
	}
	r := &reading{feeds: wanted}
	r.ctx, r.end = context.WithCancel(context.Background())
	if old != nil {
		old.end()
		old.running.Wait()
	}
	s.retire(wanted)
	if len(wanted) > 1 {
		r.out, r.failed = make(chan *backend.Delivery), make(chan struct{})
		for _, f := range wanted {
			r.running.Go(func() { s.pump(r, f) })
		}
	}
	s.reading.Store(r)
	if s.ctx.Err() != nil || s.over.Load() {
		r.end() // Close, or finish, may not have seen it
	}
	s.rouse()
}

// retire closes feeds. Records that they delivered and nobody has received go back to the group.
func (s *subscription) retire(wanted []*feed) {
	for _, f := range *s.feeds.Load() {
		if slices.Contains(wanted, f) {
			continue
		}
		if i := f.incarnation.Load(); i != nil {
			s.mu.Lock()
			s.left = slices.DeleteFunc(s.left, func(d *backend.Delivery) bool { return d.Incarnation == *i })
			s.some.Store(len(s.left) > 0)
			s.mu.Unlock()
		}
		if err := f.sub.Close(); err != nil {
			s.b.logger.Warn("leaving a backend", "log", s.log, "subscription", s.group, "backend", f.member, "error", err)
		}
	}
	open := slices.Clone(wanted)
	s.feeds.Store(&open)
}

// pump forwards the deliveries of one of several feeds.
func (s *subscription) pump(r *reading, f *feed) {
	for {
		d, err := f.sub.Receive(r.ctx)
		switch {
		case r.ctx.Err() != nil && err != nil:
			return
		case err != nil:
			if f != r.feeds[0] && !s.leaves(f) { // the log has left it, and may be deleted there
				r.fail(fmt.Errorf("receive from backend %s: %w", f.member, err))
			}
			f.over.Store(errors.Is(err, backend.ErrNotFound))
			return
		}
		f.received(d)
		if s.leaves(f) {
			if s.b.store(r.ctx, s.log, d) == nil && f.sub.Ack(d) == nil {
				continue
			}
			// It could not be stored where the log is now: it is handled from here.
		}
		select {
		case r.out <- d:
		case <-r.ctx.Done():
			s.mu.Lock()
			s.left = append(s.left, d)
			s.some.Store(true)
			s.mu.Unlock()
			return
		}
	}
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
			// The log has moved. Wait for the new reading.
			if s.reading.Load() == r {
				r.running.Wait()
				sleep.For(ctx, time.Millisecond)
			}
		case errors.Is(err, backend.ErrNotFound) && (s.gone(r) || r.ctx.Err() != nil):
			// The move has deleted the log on this member. Set has yet to announce it, or has done so since the check above.
			sleep.For(ctx, toldPause)
		default:
			return nil, err
		}
	}
}

// gone reports whether the subscription receives only from members that the log is leaving or has
// left.
func (s *subscription) gone(r *reading) bool {
	p, at := s.b.Place(s.log), s.at.Load()
	if !p.named || len(r.feeds) != 1 {
		return false
	}
	return at == nil || !at.Equal(p) || slices.Contains(p.Former, r.feeds[0].member)
}

// Rest implements backend.Rester, while the log has one place.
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
	if !f.Rest(s.wake) && s.rouses() != nil {
		return false
	}
	// It may have moved, or been closed, since it was looked up.
	if s.reading.Load() != r || s.ctx.Err() != nil || s.over.Load() {
		s.rouse()
	}
	return true
}

// Term implements backend.Leader, while there is one member to receive from, as there always is for
// an ordered log. A side log is received from several until it was deleted where it was.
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

// Address implements backend.Giver, while the log has one place.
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

// rouse calls the function that Rest was given, if there is one.
func (s *subscription) rouse() {
	if wake := s.rouses(); wake != nil {
		wake()
	}
}

// rouses returns the function that Rest was given, and forgets it.
func (s *subscription) rouses() func() {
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
	return nil // its feed is closed: the record went back to the group
}

// feedOf returns the feed that d came from, nil if that is closed.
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
