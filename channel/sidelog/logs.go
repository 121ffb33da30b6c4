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

// The regular and the minimum interval at which this process polls for side logs created by other processes.
const (
	sidesPoll    = 10 * time.Second
	minSidesPoll = time.Second
)

// Logs creates, writes to and lists the side logs on a backend.
type Logs struct {
	backend backend.Backend
	keeper  backend.SideKeeper // nil if the backend does not implement side logs
	working context.Context    // used to create side logs; not a caller's context, as many callers may share one creation
	made    func(name string)

	asked atomic.Bool   // the backend has been asked whether it supports side logs
	known atomic.Bool   // the backend supports side logs
	shut  atomic.Bool   // set if events must wait in memory instead of in side logs; see Shut
	wake  chan struct{} // signals that there may be new side logs; capacity 1

	making   singleflight.Group // keyed by side log name
	refusals refusals

	mu       sync.Mutex
	carrying map[string]chan struct{} // a lock per side log name; closed when the Carry ends
}

// New returns the Logs for b. The callback receives the name of each side log that is created.
func New(working context.Context, b backend.Backend, made func(name string)) *Logs {
	s := &Logs{backend: b, working: working, made: made, wake: make(chan struct{}, 1), carrying: make(map[string]chan struct{})}
	s.keeper, _ = b.(backend.SideKeeper)
	return s
}

// Possible reports whether the backend might support side logs. Supported gives the definite answer once List has been called.
func (s *Logs) Possible() bool { return s.keeper != nil }

// Find wakes Run, which then looks for side logs at once.
func (s *Logs) Find() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Run polls for side logs until ctx ends, and passes their names to the callback, with all=false if a broker did not respond.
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
		if !sleep.For(ctx, minSidesPoll) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		case <-time.After(sidesPoll - sidesPoll/5 + rand.N(2*sidesPoll/5)):
		}
	}
}

// List returns the names of all side logs. If one of several brokers does not respond, it returns the others' side logs together
// with an error. The error is errors.ErrUnsupported if the backend does not support side logs.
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

// ListOf is like List, for the logs of the given groups. It may return other side logs too.
func (s *Logs) ListOf(ctx context.Context, groups []Group) ([]string, error) {
	return sideLogsOf(ctx, s.backend, groups)
}

// Publish stores r in a step's side log, creating the log if needed. It returns errors.ErrUnsupported if the backend does not
// support side logs.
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
	if err == nil && refused { // the log exists although its creation failed earlier, so announce it now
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

// Make creates a step's side log ahead of its first record.
func (s *Logs) Make(ctx context.Context, of *flow.Step, purpose string) error {
	if err := s.Takes(purpose); err != nil {
		return err
	}
	return s.make(ctx, Name(of, purpose))
}

// Supported returns nil if the backend supports side logs, errors.ErrUnsupported if it does not, and ErrUnavailable if that is
// not known yet.
func (s *Logs) Supported() error {
	switch {
	case s.known.Load():
		return nil
	case s.keeper == nil || s.asked.Load():
		return errors.ErrUnsupported
	}
	return fmt.Errorf("ask for side logs: %w", backend.ErrUnavailable)
}

// make creates a side log. Concurrent calls for the same name share one attempt.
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

// ErrBesideOlderRelease means that side logs are disabled because an older release, which would not read them, may be running.
var ErrBesideOlderRelease = fmt.Errorf("no event waits in a side log for an hour after a rollback, as an older release may run beside this one: %w", errors.ErrUnsupported)

// Takes returns nil if events can be stored in side logs with this name suffix. It fails if the backend is not known to support side logs.
// It also refuses retry logs while an older release, which would not read them, may be running.
func (s *Logs) Takes(purpose string) error {
	if s.shut.Load() && strings.HasPrefix(purpose, retryPrefix) {
		return ErrBesideOlderRelease
	}
	return s.Supported()
}

// Shut(true) disables the retry side logs, so that events wait for retries in memory. It reports whether the setting changed.
func (s *Logs) Shut(shut bool) (changed bool) { return s.shut.Swap(shut) != shut }

// IsShut reports whether events wait in memory: see Shut.
func (s *Logs) IsShut() bool { return s.shut.Load() }

// carryWait is the timeout for the lock that lets only one goroutine at a time drain a side log.
const carryWait = 10 * time.Second

// Carry drains a side log. It passes each record to the callback, and acks the record if the callback succeeds. Calls for the same log run
// one at a time, because concurrent ones would miss records.
func (s *Logs) Carry(ctx context.Context, name string, o records.Options, store func(context.Context, *backend.Delivery) error) error {
	unlock, err := s.lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	_, uid, _, _ := backend.ParseSideLog(name)
	return records.Carry(ctx, s.backend, name, uid, o, func(ctx context.Context, rec *backend.Delivery) (err error) {
		defer panics.AsError(&err) // turn a panic into an error, so that the record stays in the side log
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
