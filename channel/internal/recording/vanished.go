package recording

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// A run's end may go unrecorded, because history entries were lost, the dispatcher had no history, or the backend expired the
// record. So runs that history shows as unfinished are periodically looked up in the logs. That scans all waiting records, so it
// is done rarely, and for a limited number of runs at a time.
const (
	// silentFor is how long a run must go without a history entry before we look for it in the logs. The first search after
	// startup waits this long too.
	silentFor       = 5 * time.Minute
	compareInterval = time.Hour
	// searchPause is the delay before a second search. A single search can miss a run that moves to a log already scanned.
	searchPause = time.Minute
)

func (recorder *Recorder) watchUnfinished(ctx context.Context) {
	after := ""
	for pause := silentFor; sleep.For(ctx, pause); {
		next, ended, err := recorder.endVanished(ctx, after)
		if pause = compareInterval; err != nil {
			recorder.Logger.Debug("history's unfinished runs cannot be compared with the logs", "error", err)
		} else if after = next; next != "" && ended > 0 {
			pause = searchPause
		}
	}
}

// endVanished checks one batch of the runs that history shows as unfinished. If a run is no longer in any log, its status becomes Unknown.
// endVanished returns the cursor of the next batch, or "" after the last.
func (recorder *Recorder) endVanished(ctx context.Context, after string) (next string, ended int, _ error) {
	namespaces := map[string]bool{}
	for s := range stepsOf(recorder.Tables.Current()) {
		namespaces[s.Channel.Namespace] = true
	}
	store, err := recorder.store("")
	if err != nil || len(namespaces) == 0 {
		return "", 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, compareInterval)
	defer cancel()
	silentSince := time.Now().Add(-silentFor)
	runs, err := store.List(ctx, history.Query{
		Namespaces: slices.Collect(maps.Keys(namespaces)), Statuses: []history.Status{history.Unfinished},
		Until: silentSince, After: after, Limit: history.MaxLimit,
	})
	if err != nil {
		return "", 0, err
	}
	if len(runs) == history.MaxLimit {
		next = runs[len(runs)-1].Cursor
	}
	runs = slices.DeleteFunc(runs, func(r history.Summary) bool { return r.Updated.After(silentSince) })
	if runs, err = recorder.vanished(ctx, runs); err != nil {
		return "", 0, err
	}
	for some := range slices.Chunk(runs, history.DefaultLimit) {
		var batch history.Batch
		for _, r := range some {
			batch.Entries = append(batch.Entries, history.Entry{
				Key: r.Key, Activation: "vanished-" + strconv.FormatInt(r.Updated.UnixMicro(), 36), Branch: history.OtherBranches,
				Began: r.Updated, Ended: r.Updated, Status: history.Unknown, Error: &history.Error{Title: "its end was not recorded"},
			})
		}
		if err := store.Write(ctx, &batch); err != nil {
			return "", 0, err
		}
	}
	return next, len(runs), nil
}

// vanished searches the logs twice for the given runs, and returns the runs that neither search found.
func (recorder *Recorder) vanished(ctx context.Context, runs []history.Summary) (_ []history.Summary, err error) {
	missing := map[string]bool{}
	for i := range runs {
		missing[runs[i].Entry()] = true
	}
	for _, pause := range []time.Duration{0, searchPause} {
		if len(missing) == 0 || !sleep.For(ctx, pause) {
			return nil, ctx.Err()
		}
		if missing, err = recorder.Vanished(ctx, missing); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(runs, func(r history.Summary) bool { return !missing[r.Entry()] }), nil
}
