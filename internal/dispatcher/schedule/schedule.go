// Package schedule starts the runs of workflows that have schedule.cron, schedule.every or schedule.after.
//
// Every dispatcher fires every schedule, and the engine deduplicates their events. There is thus no leader whose crash could lose
// a run. State that must survive a restart is kept in notes (small objects in the payload store).
//
// # Goroutines
//
// Scheduler.Run starts one goroutine per scheduled workflow, and waits for them all.
package schedule

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// engine is the part of channel.Dispatcher that the scheduler uses.
type engine interface {
	StartScheduled(ctx context.Context, log string, due, next time.Time) error
	Runs(context.Context, channel.RunChoice) ([]channel.StoredRun, error)
}

// version identifies one definition of a workflow. A workflow that is deleted and recreated gets a new uid.
type version struct{ namespace, name, uid, definition string }

func (v *version) log() string { return v.namespace + "/" + v.name }

// Scheduler starts the scheduled runs of the workflows in a table.
type Scheduler struct {
	logger *slog.Logger
	edited chan map[string]version // passes the latest versions, keyed by log name, from Use to Run
	paused func(uid string) bool
}

// New creates a Scheduler without schedules.
func New(logger *slog.Logger) *Scheduler {
	return &Scheduler{logger: logger, edited: make(chan map[string]version, 1), paused: func(string) bool { return false }}
}

// Use switches to the schedules of a newly applied table. It must not be called concurrently.
func (s *Scheduler) Use(t *channel.Table) {
	versions := make(map[string]version)
	for _, c := range t.Channels {
		if c.IsWorkflow() && !c.Draining && !c.Closed {
			versions[c.LogName()] = version{c.Namespace, c.Name, c.Subscriptions[0].UID, c.Subscriptions[0].Workflow.Definition}
		}
	}
	select {
	case <-s.edited:
	default:
	}
	s.edited <- versions
}

var (
	errEdited  = errors.New("the workflow was edited")
	errPaused  = errors.New("the workflow is paused")
	errRemoved = fmt.Errorf("%w: it is removed", errEdited)
)

// follower is the state of the goroutine that runs the schedule of one workflow version.
type follower struct {
	version
	schedule workflow.Schedule
	engine   engine
	paused   func(uid string) bool
	notes    *claimcheck.Checkroom // nil if there is no payload store
	logger   *slog.Logger
	stop     context.CancelCauseFunc
	// When the goroutine exits, it sends on handled the time up to which it has started runs. If the workflow was edited, the new version's
	// goroutine continues from that time, so that no run is skipped or repeated.
	handled chan time.Time
}

// Run starts workflow runs on schedule until ctx ends.
func (s *Scheduler) Run(ctx context.Context, d *channel.Dispatcher) {
	var notes *claimcheck.Checkroom
	if d.Claims != nil {
		notes = d.Claims.Room()
	}
	s.paused = func(uid string) bool {
		v := d.Hold()
		defer v.Release()
		return v.Step(uid) != nil && v.Step(uid).Paused
	}
	s.run(ctx, d, notes)
}

func (s *Scheduler) run(ctx context.Context, e engine, notes *claimcheck.Checkroom) {
	var following sync.WaitGroup
	defer following.Wait()
	followers := make(map[string]*follower)
	for {
		var versions map[string]version
		select {
		case versions = <-s.edited:
		case <-ctx.Done():
			return
		}
		for log, f := range followers {
			if v, exists := versions[log]; !exists {
				f.stop(errRemoved)
				delete(followers, log)
			} else if v != f.version {
				f.stop(errEdited)
			}
		}
		for log, v := range versions {
			former := followers[log]
			if former != nil && former.version == v {
				continue
			}
			current, stop := context.WithCancelCause(ctx)
			f := &follower{version: v, engine: e, paused: s.paused, notes: notes, logger: s.logger.With("workflow", log), stop: stop, handled: make(chan time.Time, 1)}
			followers[log] = f
			following.Go(func() { f.handled <- f.takeOver(current, former) })
		}
	}
}

// takeOver runs the schedule until ctx ends. If former is not nil, it ran the workflow's previous version, and takeOver continues where it
// stopped. For schedule.cron and schedule.every, the result is the time up to which runs were started. Otherwise it is zero.
func (f *follower) takeOver(ctx context.Context, former *follower) (handled time.Time) {
	var since time.Time
	if former != nil {
		since = <-former.handled
	}
	if err := panics.Contain(f.logger, func() error {
		p, err := workflow.Compile(f.definition)
		if err != nil {
			return err
		}
		if f.schedule = p.Schedule; !f.schedule.Next(time.Now()).IsZero() {
			handled = f.followTimes(ctx, since)
			return nil
		}
		if !since.IsZero() {
			f.saveProgress(ctx, progress{})
		}
		if f.schedule.After > 0 {
			f.followEnds(ctx)
		}
		return nil
	}); err != nil {
		f.logger.Error("the workflow's schedule cannot be followed", "error", err)
	}
	return handled
}

// Timeouts for one request to the payload store, and for one search for runs.
const (
	noteTimeout   = 5 * time.Second
	searchTimeout = time.Minute
)

// lasts reports whether any run that was scheduled before t is still unfinished. A dead-lettered run counts as finished.
func (f *follower) lasts(ctx context.Context, t time.Time) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	choice := channel.RunChoice{
		Namespace: f.namespace, Source: "/" + f.log(), Limit: 1,
		Of: func(_ *channel.Channel, s *channel.Subscription) bool { return s.UID == f.uid },
		Fits: func(r *channel.StoredRun) bool {
			due, err := time.Parse(time.RFC3339Nano, r.Run.ID)
			return err == nil && due.Before(t) && r.Waits != channel.AsDeadLetter
		},
	}
	for range 2 { // search twice, as a run may move to a log that the first search has already read
		if runs, err := f.engine.Runs(ctx, choice); err != nil || len(runs) > 0 {
			return len(runs) > 0, err
		}
	}
	return false, nil
}
