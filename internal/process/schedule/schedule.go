// Package schedule starts the runs of workflows that have schedule.cron or schedule.every.
//
// Every dispatcher follows every schedule, and the engine lets one of their events go on. So there is no leader whose
// end could cost a run. As with cron, a time at which no dispatcher runs is skipped.
//
// # Goroutines
//
// Scheduler.Run starts and awaits one for each workflow with a schedule.
package schedule

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// Start stores the event of the run that is due in a workflow's log; Dispatcher.StartScheduled does.
type Start func(ctx context.Context, log string, due, next time.Time) error

// Scheduler follows the schedules of a table.
type Scheduler struct {
	logger *slog.Logger
	edited chan map[string]string // has the newest definitions by their logs, until Run has taken them
}

// New makes a Scheduler without schedules.
func New(logger *slog.Logger) *Scheduler {
	return &Scheduler{logger: logger, edited: make(chan map[string]string, 1)}
}

// Use replaces the schedules by those of a table that was applied. One goroutine at a time calls it.
func (s *Scheduler) Use(t *channel.Table) {
	definitions := make(map[string]string)
	for _, c := range t.Channels {
		if c.IsWorkflow() && !c.Draining && !c.Closed {
			definitions[c.LogName()] = c.Subscriptions[0].Workflow.Definition
		}
	}
	select {
	case <-s.edited:
	default:
	}
	s.edited <- definitions
}

var errEdited = errors.New("the workflow was edited or removed")

// follower is the goroutine of one definition.
type follower struct {
	definition string
	stop       context.CancelCauseFunc
	// handled gets the time up to which it has started runs, when it ends. So an edit skips no run and repeats none.
	handled chan time.Time
}

// Run starts runs until ctx ends.
func (s *Scheduler) Run(ctx context.Context, start Start) {
	var following sync.WaitGroup
	defer following.Wait()
	followers := make(map[string]*follower)
	for {
		var definitions map[string]string
		select {
		case definitions = <-s.edited:
		case <-ctx.Done():
			return
		}
		for log, f := range followers {
			if definitions[log] != f.definition {
				f.stop(errEdited)
			}
			if definitions[log] == "" {
				delete(followers, log)
			}
		}
		for log, definition := range definitions {
			former := followers[log]
			if former != nil && former.definition == definition {
				continue
			}
			current, stop := context.WithCancelCause(ctx)
			f := &follower{definition: definition, stop: stop, handled: make(chan time.Time, 1)}
			followers[log] = f
			following.Go(func() { f.handled <- s.takeOver(current, former, log, definition, start) })
		}
	}
}

// takeOver follows a definition from where former has ended, which may be nil. It returns the zero time if there is no schedule.
func (s *Scheduler) takeOver(ctx context.Context, former *follower, log, definition string, start Start) (handled time.Time) {
	since, logger := time.Now(), s.logger.With("workflow", log)
	if former != nil {
		if until := <-former.handled; !until.IsZero() {
			since = until
		}
	}
	if err := panics.Contain(logger, func() error {
		p, err := workflow.Compile(definition)
		if err != nil {
			return err
		}
		schedule := p.Schedule
		handled = follow(ctx, logger, since, schedule.Next, func(due time.Time) error {
			return start(context.WithoutCancel(ctx), log, due, schedule.Next(due))
		})
		return nil
	}); err != nil {
		logger.Error("the workflow's schedule cannot be followed", "error", err)
	}
	return handled
}

// follow starts a run at each time of a schedule after since. A run that cannot be stored is tried again until the next one is due.
func follow(ctx context.Context, logger *slog.Logger, since time.Time, next func(time.Time) time.Time, start func(due time.Time) error) (handled time.Time) {
	var failed time.Time
	for due := next(since); !due.IsZero(); {
		if now := time.Now(); ctx.Err() != nil && now.Before(due) {
			return now
		} else if ctx.Err() != nil {
			if failed.Equal(due) && !errors.Is(context.Cause(ctx), errEdited) {
				logger.Error("stopping before a scheduled run was stored: it is skipped, unless another dispatcher stores it", "due", due)
			}
			return due.Add(-time.Nanosecond)
		}
		if pause := time.Until(due); pause > 0 {
			sleep.For(ctx, min(pause, time.Minute)) // the wall clock may be set, or the machine sleep
			continue
		}
		first, skipped := due, 0
		for later := next(due); !later.IsZero() && !later.After(time.Now()); later = next(due) {
			due, skipped = later, skipped+1
		}
		if skipped > 0 {
			logger.Error("scheduled runs are skipped, as a later one is due", "runs", skipped, "first", first)
		}
		err := start(due)
		if err == nil {
			due = next(due)
			continue
		}
		if !failed.Equal(due) {
			logger.Warn("a scheduled run cannot be stored, and is tried again until the next one is due", "due", due, "error", err)
		}
		failed = due
		sleep.For(ctx, time.Second)
	}
	return time.Time{}
}
