package standalone

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// scheduledType is the type of the event that starts a scheduled run. Its id is the time.
const scheduledType = "dev.sidestep.workflow.scheduled"

// scheduler starts the runs of workflows that have schedule.cron or schedule.every. As with cron, a time at which no process
// runs is skipped.
type scheduler struct {
	logger *slog.Logger
	edited chan []manifest.Schedule // has the newest ones, until run has taken them
}

func newScheduler(logger *slog.Logger) *scheduler {
	return &scheduler{logger: logger, edited: make(chan []manifest.Schedule, 1)}
}

// use replaces the schedules. One goroutine at a time calls it.
func (s *scheduler) use(schedules []manifest.Schedule) {
	select {
	case <-s.edited:
	default:
	}
	s.edited <- schedules
}

// run has a goroutine for each schedule, until ctx ends.
func (s *scheduler) run(ctx context.Context, d *channel.Dispatcher) {
	var schedules []manifest.Schedule
	for ctx.Err() == nil {
		var following sync.WaitGroup
		current, replace := context.WithCancel(ctx)
		for _, one := range schedules {
			start := func(due time.Time) error { return startRun(context.WithoutCancel(ctx), d, one, due) }
			following.Go(func() { s.follow(current, one, start) })
		}
		select {
		case schedules = <-s.edited:
		case <-ctx.Done():
		}
		replace()
		following.Wait()
	}
}

// follow starts a run at each time of a schedule. A run that cannot be stored is tried again until the next one is due.
func (s *scheduler) follow(ctx context.Context, schedule manifest.Schedule, start func(due time.Time) error) {
	logger := s.logger.With("workflow", schedule.Namespace+"/"+schedule.Name)
	var failed time.Time
	for due := schedule.Next(time.Now()); !due.IsZero() && ctx.Err() == nil; {
		if pause := time.Until(due); pause > 0 {
			sleep.For(ctx, min(pause, time.Minute)) // the wall clock may be set, or the machine sleep
			continue
		}
		first, skipped := due, 0
		for next := schedule.Next(due); !next.IsZero() && !next.After(time.Now()); next = schedule.Next(due) {
			due, skipped = next, skipped+1
		}
		if skipped > 0 {
			logger.Error("scheduled runs are skipped, as a later one is due", "runs", skipped, "first", first)
		}
		err := start(due)
		if err == nil {
			due = schedule.Next(due)
			continue
		}
		if !failed.Equal(due) {
			logger.Warn("a scheduled run cannot be stored, and is tried again until the next one is due", "due", due, "error", err)
		}
		failed = due
		sleep.For(ctx, time.Second)
	}
}

func startRun(ctx context.Context, d *channel.Dispatcher, schedule manifest.Schedule, due time.Time) error {
	view := d.Hold()
	defer view.Release()
	c := view.ByName(schedule.Namespace, schedule.Name)
	if c == nil {
		return nil // it was removed just now
	}
	if err := d.Room(c); err != nil {
		return err
	}
	at := due.UTC().Format(time.RFC3339Nano)
	return d.Publish(ctx, c, &event.Event{
		SpecVersion: "1.0", ID: at, Source: "/" + c.LogName(), Type: scheduledType, Attributes: []event.Attribute{{Name: "time", Value: at}},
		DataContentType: "application/json", Data: []byte(`{"time":"` + at + `"}`),
	})
}
