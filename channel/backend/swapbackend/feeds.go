package swapbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A subscription has one feed (an underlying subscription) per backend. This file opens and closes feeds as the log moves.

// follow switches the subscription, in the background, to the backends that now hold its log. The caller must hold b.mu.
func (s *subscription) follow() {
	s.stale.Store(true)
	if !s.closed && !s.over.Load() && s.adapting.CompareAndSwap(false, true) {
		s.running.Go(s.adapt)
	}
}

// place returns which backends store the log, and false if the log was deleted.
func (s *subscription) place() (p Place, is bool) {
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	return s.b.place(s.log), !s.over.Load()
}

// finish ends the subscription, as its log was deleted: Receive returns ErrNotFound, even if a backend still has records, or has
// a new log of the same name.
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

// joined reports whether the subscription has switched to the backends that now store its log. b.mu must be held.
func (s *subscription) joined() bool {
	at := s.at.Load()
	return at != nil && at.Equal(s.b.place(s.log))
}

// join subscribes on each backend from which the log must be read now. It reports whether that succeeded on all of them.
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

func (s *subscription) aside() bool { return isAside(s.log) }

// isAside reports whether log is a side log other than a partition.
func isAside(log string) bool { return backend.MainLog(log) != log && !backend.IsPartition(log) }

// open returns the subscription on the named backend, subscribing if necessary. Pass former=true if the log has moved off that backend. The
// group may be missing there, because it was created after the move. There is nothing to read then, and open returns nil, nil.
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
		if s.aside() { // create the side log on the backend that its main log moved to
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

// read makes s receive from the wanted underlying subscriptions, and closes all others.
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
		r.end() // the subscription has just ended, and whoever ended it may not have seen r yet
	}
	s.rouse()
}

// retire closes the subscriptions on backends that are no longer read. Their buffered records return to the broker.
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

// pump forwards the deliveries from one backend to r.out. It runs only while the subscription reads from several backends.
func (s *subscription) pump(r *reading, f *feed) {
	for {
		d, err := f.sub.Receive(r.ctx)
		switch {
		case r.ctx.Err() != nil && err != nil:
			return
		case err != nil:
			// Ignore errors from the log's old backend. The migration may already have deleted the log there.
			if f != r.feeds[0] && !s.leaves(f) {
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
			// Copying the record to the new backend failed, so deliver it from the old one.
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
