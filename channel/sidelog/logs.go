package sidelog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// How often this process looks for side logs that others have made, and the least time between two
// looks.
const (
	sidesPoll  = 10 * time.Second
	sidesLeast = time.Second
)

// Logs makes, fills and finds the side logs on a backend.
type Logs struct {
	backend backend.Backend
	keeper  backend.SideKeeper // nil: the backend knows none
	working context.Context    // ends the making of side logs, which many callers may share
	made    func(name string)

	asked atomic.Bool   // the backend has told whether it has side logs
	known atomic.Bool   // it has
	shut  atomic.Bool   // events wait in memory: see Shut
	look  chan struct{} // capacity 1: there may be new side logs to read

	making   singleflight.Group // by name
	refusals refusals

	mu       sync.Mutex
	carrying map[string]chan struct{} // by name; closed when its Carry ends
}

// New returns the side logs of b. made is called for each side log that Publish had to make.
func New(working context.Context, b backend.Backend, made func(name string)) *Logs {
	s := &Logs{backend: b, working: working, made: made, look: make(chan struct{}, 1), carrying: make(map[string]chan struct{})}
	s.keeper, _ = b.(backend.SideKeeper)
	return s
}

// Possible reports whether the backend may have side logs. List asks it, and Supported tells the answer.
func (s *Logs) Possible() bool { return s.keeper != nil }

// Find wakes Run, which then looks for side logs at once.
func (s *Logs) Find() {
	select {
	case s.look <- struct{}{}:
	default:
	}
}

// Run looks for side logs until ctx ends, and tells found their names. all is false if a broker did not answer.
func (s *Logs) Run(ctx context.Context, logger *slog.Logger, found func(names []string, all bool)) {
	for failed := false; ; {
		names, err := s.List(ctx)
		if ctx.Err() != nil {
			return
		}
		none := errors.Is(err, errors.ErrUnsupported)
		found(names, err == nil)
		if err != nil && !none && !failed {
			logger.Warn("cannot find all side logs, in which events wait; trying again", "error", err)
		}
		failed = err != nil
		if !sleep.For(ctx, sidesLeast) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-s.look:
		case <-time.After(sidesPoll - sidesPoll/5 + rand.N(2*sidesPoll/5)):
		}
	}
}

// List returns the names of all side logs. If one of several brokers does not answer, it returns
// the other brokers' side logs, with an error. errors.ErrUnsupported: the backend has no side logs.
func (s *Logs) List(ctx context.Context) ([]string, error) {
	if s.keeper == nil {
		return nil, errors.ErrUnsupported
	}
	names, err := s.keeper.SideLogs(ctx)
	if ctx.Err() == nil {
		s.known.Store(!errors.Is(err, errors.ErrUnsupported))
		s.asked.Store(true)
	}
	return names, err
}

// ListOf is List for the logs of some groups. It may return other side logs too.
func (s *Logs) ListOf(ctx context.Context, groups []Group) ([]string, error) {
	if s.keeper == nil {
		return nil, errors.ErrUnsupported
	}
	return sideLogsOf(ctx, s.keeper, groups)
}

// Publish stores r in a side log of a step, which is made if it is missing. errors.ErrUnsupported:
// the backend has no side logs.
func (s *Logs) Publish(ctx context.Context, of *flow.Step, purpose string, r *backend.Record) error {
	if err := s.Takes(purpose); err != nil {
		return err
	}
	name := Name(of, purpose)
	refused, err := s.refusals.mayTry(name)
	if err != nil {
		return err
	}
	err = s.backend.Publish(ctx, name, r)
	if err == nil && refused { // the backend has completed the half-made side log for this record
		s.refusals.note(name, nil)
		s.made(name)
	}
	if !errors.Is(err, backend.ErrNotFound) {
		return err
	}
	if err := s.make(s.working, name); err != nil {
		return err
	}
	return s.backend.Publish(ctx, name, r)
}

// Make makes a side log of a step ahead of its first record.
func (s *Logs) Make(ctx context.Context, of *flow.Step, purpose string) error {
	if err := s.Takes(purpose); err != nil {
		return err
	}
	return s.make(ctx, Name(of, purpose))
}

// Supported tells whether events can wait in side logs: errors.ErrUnsupported if they cannot,
// ErrUnavailable if the backend has not said so yet.
func (s *Logs) Supported() error {
	switch {
	case s.known.Load():
		return nil
	case s.keeper == nil || s.asked.Load():
		return errors.ErrUnsupported
	}
	return fmt.Errorf("ask for side logs: %w", backend.ErrUnavailable)
}

// make makes a side log once, however many events need it at the same moment.
func (s *Logs) make(ctx context.Context, name string) error {
	_, err, _ := s.making.Do(name, func() (any, error) {
		err := backend.EnsureSideLog(ctx, s.backend, name)
		s.refusals.note(name, err)
		if err == nil {
			s.made(name)
		}
		return nil, err
	})
	return err
}

// ErrBesideOlderRelease: an older release would not read events in side logs.
var ErrBesideOlderRelease = fmt.Errorf("no event waits in a side log for an hour after a rollback, as an older release may run beside this one: %w", errors.ErrUnsupported)

// Takes returns nil if events can be stored in a side log of a purpose, and otherwise an error like Supported's.
func (s *Logs) Takes(purpose string) error {
	if s.shut.Load() && strings.HasPrefix(purpose, retryPrefix) {
		return ErrBesideOlderRelease
	}
	return s.Supported()
}

// Shut has events wait in memory instead of side logs, or ends that. It reports whether this is a change.
func (s *Logs) Shut(shut bool) (changed bool) { return s.shut.Swap(shut) != shut }

// IsShut reports whether events wait in memory: see Shut.
func (s *Logs) IsShut() bool { return s.shut.Load() }

// carryWait is how long Carry waits for another Carry of the same side log in this process.
const carryWait = 10 * time.Second

// Carry is records.Carry for a side log. One caller at a time carries its records: a second would miss some.
func (s *Logs) Carry(ctx context.Context, name string, o records.Options, store func(context.Context, *backend.Delivery) error) error {
	unlock, err := s.lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	_, uid, _, _ := backend.ParseSideLog(name)
	return records.Carry(ctx, s.backend, name, uid, o, func(ctx context.Context, rec *backend.Delivery) (err error) {
		defer panics.AsError(&err) // the record stays in the side log
		return store(ctx, rec)
	})
}

func (s *Logs) lock(ctx context.Context, name string) (unlock func(), _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, carryWait, records.ErrHeld)
	defer cancel()
	for {
		s.mu.Lock()
		other := s.carrying[name]
		if other == nil {
			s.carrying[name] = make(chan struct{})
			s.mu.Unlock()
			return func() { s.unlock(name) }, nil
		}
		s.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

func (s *Logs) unlock(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.carrying[name])
	delete(s.carrying, name)
}
