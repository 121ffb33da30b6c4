package schedule

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

const (
	// makeUpWithin is how late a missed run may still be started. If the run did start after all, no harm is done: the engine detects
	// duplicates of a scheduled run for at least this long.
	makeUpWithin = time.Hour
	// maxDowntime is how long saved progress is kept after the next run was due.
	maxDowntime = 30 * 24 * time.Hour
)

// progress records up to when a schedule's runs have been started. The zero value means that the schedule has ended.
type progress struct {
	UID     string    `json:"uid"`
	Handled time.Time `json:"handled"`
	// Next is the first due time after Handled. It is saved to detect on restart whether the schedule has changed.
	Next time.Time `json:"next"`
}

// followTimes starts the runs of a schedule.cron or schedule.every that are due after the given time. If that time is zero, it
// resumes from the saved progress.
func (f *follower) followTimes(ctx context.Context, since time.Time) (handled time.Time) {
	if since.IsZero() {
		if since = f.resume(ctx); since.IsZero() {
			return since
		}
	}
	f.saveProgress(ctx, progress{f.uid, since, f.schedule.Next(since)})
	handled = follow(ctx, f.logger, since, f.schedule.Next, func(due time.Time) error { return f.startOrSkip(ctx, due) })
	if errors.Is(context.Cause(ctx), errRemoved) {
		f.saveProgress(ctx, progress{})
	}
	return handled
}

func (f *follower) startOrSkip(ctx context.Context, due time.Time) (err error) {
	if f.paused(f.uid) {
		return errPaused // store nothing; otherwise all runs scheduled during the pause would start together when it ends
	}
	next, overlaps := f.schedule.Next(due), false
	if f.schedule.SkipsOverlap {
		if overlaps, err = f.lasts(ctx, due); err != nil {
			return err
		}
	}
	if overlaps {
		f.logger.Info("a scheduled run is skipped, as the last one has not ended", "due", due)
	} else if err := f.engine.StartScheduled(context.WithoutCancel(ctx), f.log(), due, next); err != nil {
		return err
	}
	f.saveProgress(ctx, progress{f.uid, due, next})
	return nil
}

// follow starts a run at each due time after the given time. A run that cannot be stored is retried until the next run is due.
func follow(ctx context.Context, logger *slog.Logger, since time.Time, next func(time.Time) time.Time, start func(due time.Time) error) (handled time.Time) {
	var failed time.Time
	var err error
	for due := next(since); !due.IsZero(); {
		if now := time.Now(); ctx.Err() != nil && now.Before(due) {
			return now
		} else if ctx.Err() != nil {
			if failed.Equal(due) && !errors.Is(context.Cause(ctx), errEdited) {
				logger.Error("stopping before a scheduled run was stored: it is skipped, unless a dispatcher runs within an hour of its time", "due", due)
			}
			return due.Add(-time.Nanosecond)
		}
		if pause := time.Until(due); pause > 0 {
			sleep.For(ctx, min(pause, time.Minute)) // recheck in case the clock jumps or the machine suspends
			continue
		}
		first, skipped := due, 0
		for later := next(due); !later.IsZero() && !later.After(time.Now()); later = next(due) {
			due, skipped = later, skipped+1
		}
		if skipped > 0 && errors.Is(err, errPaused) {
			logger.Info("a scheduled run is skipped, as the workflow is paused", "due", first)
		} else if skipped > 0 {
			logger.Error("scheduled runs are skipped, as a later one is due", "runs", skipped, "first", first)
		}
		if err = start(due); err == nil {
			due = next(due)
			continue
		}
		if !failed.Equal(due) && !errors.Is(err, errPaused) {
			logger.Warn("a scheduled run cannot be stored, and is tried again until the next one is due", "due", due, "error", err)
			failed = due
		}
		sleep.For(ctx, time.Second)
	}
	return time.Time{}
}

// resume returns the time from which the schedule continues after a restart. That is normally the current time. If runs were missed
// recently, it is just before the last missed run, so that only this run is started late. The result is zero if ctx ends first.
func (f *follower) resume(ctx context.Context) time.Time {
	now := time.Now()
	handled, err := f.handledUntil(ctx, now)
	for ; err != nil; handled, err = f.handledUntil(ctx, now) { // retry: the payload store may be restarting too, as in an upgrade
		left := min(time.Until(f.schedule.Next(now)), makeUpWithin-time.Since(now))
		if left <= 0 {
			f.logger.Warn("the payload store cannot say whether a scheduled run was missed, so none is made up", "error", err)
			return now
		}
		if !sleep.For(ctx, min(left, time.Second)) {
			return time.Time{}
		}
	}
	first := f.schedule.Next(handled)
	if first.After(now) {
		return now
	}
	if last := f.lastTimes(now, makeUpWithin, 1); len(last) > 0 {
		f.logger.Info("the latest missed time of the schedule is made up", "due", last[0], "missedSince", first)
		return last[0].Add(-time.Nanosecond)
	}
	f.logger.Warn("scheduled runs were missed, and are too old to be made up", "missedSince", first, "window", makeUpWithin)
	return now
}

// lastTimes returns up to n due times, newest first, looking back from now for the given duration.
func (f *follower) lastTimes(now time.Time, within time.Duration, n int) (times []time.Time) {
	// Schedule.Next only goes forwards. So start a little in the past, and double the distance until the range contains n due times.
	for back := time.Duration(0); len(times) < n && back < within; {
		back, times = min(2*back+time.Second, within), nil
		for t := f.schedule.Next(now.Add(-back)); !t.IsZero() && !t.After(now); t = f.schedule.Next(t) {
			times = append(times, t)
		}
	}
	slices.Reverse(times)
	return times[:min(n, len(times))]
}

func (f *follower) progressName() string { return "schedule-" + scope.Key(f.name) }

func (f *follower) saveProgress(ctx context.Context, p progress) {
	if f.notes == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteTimeout)
	defer cancel()
	text, _ := json.Marshal(p) // progress always marshals
	// Ignore the error, because the store retries a failed write by itself.
	_ = f.notes.PutLastingNote(ctx, f.namespace, f.progressName(), text, p.Next.Sub(p.Handled)+maxDowntime)
}

// handledUntil returns the time up to which this schedule's runs have been started. For a new schedule it returns the given time.
func (f *follower) handledUntil(ctx context.Context, now time.Time) (time.Time, error) {
	if f.notes == nil {
		return now, nil
	}
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	text, err := f.notes.Note(ctx, f.namespace, f.progressName())
	if errors.Is(err, claimcheck.ErrNotFound) {
		return f.handledByOlderBuild(ctx, now)
	}
	var p progress
	if err == nil && json.Unmarshal(text, &p) == nil && p.UID == f.uid && f.schedule.Next(p.Handled).Equal(p.Next) {
		return p.Handled, nil
	}
	return now, err
}

// handledByOlderBuild finds a schedule's last run after an upgrade from a release that did not save its progress. Each run leaves a
// deduplication marker in the payload store for about a day. The result is the due time of the newest run that has one, or else "now".
func (f *follower) handledByOlderBuild(ctx context.Context, now time.Time) (time.Time, error) {
	const maxLookups = 16
	for _, due := range f.lastTimes(now, claimcheck.NoteTTL+makeUpWithin, maxLookups) {
		name := claimcheck.OncePrefix + scope.Key(scope.Of(f.name, due.UTC().Format(time.RFC3339Nano)))
		if _, err := f.notes.Note(ctx, f.namespace, name); !errors.Is(err, claimcheck.ErrNotFound) {
			return due, err
		}
	}
	return now, nil
}
