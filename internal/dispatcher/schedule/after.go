package schedule

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// followEnds follows schedule.after. It looks for the end of each run in the logs, as a run can end in many ways, and at any
// dispatcher. The first dispatcher that sees the end sets the next time for all.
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
			sleep.For(ctx, min(time.Until(due), time.Minute)) // the wall clock may be set, or the machine sleep
		}
		f.retry(ctx, func() error {
			if lasts, err := f.lasts(ctx, due.Add(time.Nanosecond)); lasts || err != nil { // as after a restart or an edit
				return err
			}
			return f.engine.StartScheduled(context.WithoutCancel(ctx), f.log(), due, due.Add(claimcheck.NoteTTL))
		})
		f.awaitEnd(ctx, due)
	}
}

// agree returns the time of the run after the last one: the proposed time, unless a dispatcher has set one already.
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

// awaitEnd returns when the run of a time has ended, or ctx. The longer a run lasts or a search takes, the less often it looks.
func (f *follower) awaitEnd(ctx context.Context, due time.Time) {
	const least, most = 100 * time.Millisecond, time.Minute
	began, lasts := time.Now(), true
	for pause := least; lasts && sleep.For(ctx, pause); {
		f.retry(ctx, func() (err error) {
			asked := time.Now()
			lasts, err = f.lasts(ctx, due.Add(time.Nanosecond))
			pause = min(max(least, time.Since(began)/10, 10*time.Since(asked)), most)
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
