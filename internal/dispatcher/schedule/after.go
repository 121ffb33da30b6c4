package schedule

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// followEnds implements schedule.after, which starts each run a fixed time after the previous one ends. A run can end in many
// ways and on any dispatcher, so followEnds polls the logs. The first dispatcher to see that the run has ended sets the next
// start time for all dispatchers.
func (f *follower) followEnds(ctx context.Context) {
	var due time.Time
	for delay := time.Duration(0); ctx.Err() == nil; delay = f.schedule.After {
		proposed := time.Now().Add(delay).Truncate(time.Millisecond)
		f.retry(ctx, func() error {
			next, err := f.agree(ctx, due, proposed)
			if err == nil {
				due = next
			}
			return err
		})
		for ctx.Err() == nil && time.Now().Before(due) {
			sleep.For(ctx, min(time.Until(due), time.Minute)) // recheck in case the clock jumps or the machine suspends
		}
		f.retry(ctx, func() error {
			// Start no new run while an earlier one is unfinished. That earlier run may date from before a restart or a change to
			// the workflow.
			if lasts, err := f.lasts(ctx, due.Add(time.Nanosecond)); lasts || err != nil {
				return err
			}
			return f.engine.StartScheduled(context.WithoutCancel(ctx), f.log(), due, due.Add(claimcheck.NoteTTL))
		})
		f.awaitEnd(ctx, due)
	}
}

// agree makes all dispatchers use the same start time for the next run. Each tries to store its proposal, and all return the one that was
// stored first. A stored time at or before "last" is left over from an earlier run, and is overwritten.
func (f *follower) agree(ctx context.Context, last, proposed time.Time) (time.Time, error) {
	if f.notes == nil {
		return proposed, nil
	}
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	name, ttl := "schedule-"+scope.Key(f.name, f.uid, f.schedule.After.String()), f.schedule.After+claimcheck.NoteTTL
	text, err := f.notes.FirstNote(ctx, f.namespace, name, []byte(proposed.UTC().Format(time.RFC3339Nano)), ttl, func(text []byte) bool {
		set, err := time.Parse(time.RFC3339Nano, string(text))
		return err == nil && set.After(last)
	})
	if err != nil {
		return time.Time{}, err
	}
	return time.Parse(time.RFC3339Nano, string(text))
}

// awaitEnd polls until the run scheduled for the given time has ended, or ctx is done. It backs off for long runs and slow searches.
func (f *follower) awaitEnd(ctx context.Context, due time.Time) {
	const minPause, maxPause = 100 * time.Millisecond, time.Minute
	began, lasts := time.Now(), true
	for pause := minPause; lasts && sleep.For(ctx, pause); {
		f.retry(ctx, func() (err error) {
			asked := time.Now()
			lasts, err = f.lasts(ctx, due.Add(time.Nanosecond))
			pause = min(max(minPause, time.Since(began)/10, 10*time.Since(asked)), maxPause)
			return err
		})
	}
}

// retry calls try until it succeeds, or ctx ends.
func (f *follower) retry(ctx context.Context, try func() error) {
	for told := false; ctx.Err() == nil; told = true {
		err := try()
		if err == nil {
			return
		}
		if sleep.For(ctx, time.Second) && !told {
			f.logger.Warn("the next scheduled run waits for the backend or the payload store", "error", err)
		}
	}
}
