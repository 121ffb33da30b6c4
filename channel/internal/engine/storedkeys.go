package engine

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// storedKeys knows which keys may have an unacked record in one partition of a step's log: the keys that the latest browse has found,
// and the keys that this process has written since that browse began. Only the backend's word removes a key. So lost acks, dropped
// duplicates and writes of unknown outcome need no handling of their own.
//
// A goroutine repeats the browse while there are such keys. A flow in which nothing is stored costs nothing.
type storedKeys struct {
	order *order
	hurry chan struct{} // ends the pause between two browses; capacity 1

	mu       sync.Mutex
	terms    uint64          // the value of order.terms for which keys is complete, or 0
	keys     map[uint32]bool // hashes; a collision only causes a write
	written  map[uint32]bool // the keys written during the current browse; nil if its result must not be used
	browsing bool            // the goroutine is running
	refused  int             // events that had to be stored since the last drain, or since the log was empty

	drainUntil, nextDrain time.Time
}

const (
	// A browse gives up after maxBrowsed records or maxBrowsedBytes. More than maxStoredKeys keys count as all keys.
	maxBrowsed      = 2048
	maxBrowsedBytes = 8 << 20
	maxStoredKeys   = 16 << 10
	// The pause between two browses is browseRest times as long as a browse, and at least browsePause.
	browsePause = 250 * time.Millisecond
	browseRest  = 8
	// A busy key would never leave the log, because each stored event makes the next event be stored too. So after drainAfter such
	// events, and under a new leader, events wait up to drainFor for their keys to drain. A full drain happens once in drainEvery.
	drainAfter = 16
	drainFor   = 500 * time.Millisecond
	drainEvery = 5 * time.Second
	drainPoll  = 10 * time.Millisecond
)

func (s *storedKeys) add(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.written != nil {
		s.written[hashOfKey(key)] = true
	}
	if s.terms != 0 {
		s.keys[hashOfKey(key)] = true
		s.start()
	}
	if max(len(s.keys), len(s.written)) > maxStoredKeys {
		s.terms, s.keys, s.written = 0, nil, nil
	}
}

// forget is called if the log may have got records of which add was not told.
func (s *storedKeys) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.terms, s.keys, s.written = 0, nil, nil
}

// awaitAbsence reports whether the log certainly has no unacked record of the key. It may wait for a drain, unless that is pointless.
func (s *storedKeys) awaitAbsence(ctx context.Context, key string, terms uint64, pointless func() bool) bool {
	for pauses := (sleep.Backoff{First: time.Millisecond, Max: drainPoll}); !s.lacks(key, terms); {
		if pointless() || !s.drains(terms) || !pauses.Wait(ctx) {
			return s.lacks(key, terms)
		}
	}
	return true
}

func (s *storedKeys) lacks(key string, terms uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.terms == terms && !s.keys[hashOfKey(key)]
}

// drains reports whether an event whose key may be in the log should wait. It begins a drain if one is due.
func (s *storedKeys) drains(terms uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.start()
	if now := time.Now(); !now.Before(s.drainUntil) {
		if s.refused++; now.Before(s.nextDrain) || s.terms == terms && s.refused < drainAfter {
			return false
		}
		s.refused, s.drainUntil, s.nextDrain = 0, now.Add(drainFor), now.Add(drainEvery)
	}
	select {
	case s.hurry <- struct{}{}:
	default:
	}
	return true
}

// endDrain lets the next drain begin sooner if this drain was short. s.mu must be held.
func (s *storedKeys) endDrain() {
	if left := time.Until(s.drainUntil); left > 0 {
		s.nextDrain = s.nextDrain.Add(-left * (drainEvery / drainFor))
	}
	s.refused, s.drainUntil = 0, time.Time{}
}

// start starts the goroutine unless it is running. s.mu must be held.
func (s *storedKeys) start() {
	if s.browsing {
		return
	}
	if ctx := s.order.join(); ctx != nil {
		s.browsing = true
		go s.run(ctx)
	}
}

func (s *storedKeys) run(ctx context.Context) {
	defer s.order.main.tasks.Done()
	for more := true; more; {
		began := time.Now()
		err := s.order.main.contained(func() error { return s.refresh(ctx) })
		s.mu.Lock()
		if s.written = nil; err != nil && !errors.Is(err, errReopen) {
			s.drainUntil = time.Time{}
		} else if s.terms != 0 && len(s.keys) == 0 {
			s.endDrain()
		}
		s.mu.Unlock()
		pause := time.NewTimer(max(browsePause, browseRest*time.Since(began)))
		sleep.For(ctx, drainPoll)
		select {
		case <-pause.C:
		case <-s.hurry:
		case <-ctx.Done():
		}
		pause.Stop()
		s.mu.Lock()
		more = err == nil && ctx.Err() == nil && len(s.keys) > 0
		s.browsing = more
		s.mu.Unlock()
	}
}

// refresh browses the log. If the log is too long, it changes nothing.
func (s *storedKeys) refresh(ctx context.Context) error {
	main, terms := s.order.main, s.order.terms()
	browser, ok := main.eng.Backend.(backend.GroupBrowser)
	if !ok {
		return errors.ErrUnsupported
	}
	if terms == 0 {
		s.forget()
		return ErrNotOurs
	}
	// A former leader may still be delivering a queued event of an earlier step. That has ended once this process knows the queues.
	for o := s.order; o != nil; o = o.previous.Load() {
		if l, err := o.load(ctx); err != nil || !l.known.Load() {
			return err
		}
	}
	s.mu.Lock()
	s.written = map[uint32]bool{}
	s.mu.Unlock()
	found, records, bytes := map[uint32]bool{}, maxBrowsed, maxBrowsedBytes
	err := browser.BrowseGroup(backend.ConfirmEmpty(ctx), main.source, main.uid, backend.Position{}, func(rec *backend.Delivery) bool {
		found[hashOfKey(rec.Key)] = true
		records, bytes = records-1, bytes-rec.Size()
		return min(records, bytes) > 0
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && min(records, bytes) > 0 && s.written != nil {
		maps.Copy(found, s.written)
		s.terms, s.keys = terms, found
	}
	return err
}
