package engine

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

const (
	// stallAfter is how long a runner with room may get no record, although its log has unread records.
	stallAfter = time.Minute
	// stallRecheck is how long a record that has just been stored may take to arrive.
	stallRecheck = time.Second
)

var errStalled = errors.New("stalled: events are due and the step has room, but the backend has handed out none for a minute; " +
	"check the backend's servers and limits, and the dispatcher's log")

// asks notes that r wants a record.
func (r *runner) asks() { r.askingSince.CompareAndSwap(0, time.Now().UnixNano()) }

// isStarved reports whether r has room for a record, and has been waiting for it for stallAfter.
func (r *runner) isStarved() bool {
	since := r.askingSince.Load()
	return since != 0 && time.Since(time.Unix(0, since)) >= stallAfter &&
		r.fetch.Err() == nil && r.inFlight.Load() < int64(cap(r.slots)) && !r.tooManyStuck()
}

// markStalls sets Status.Stalled for the subscriptions whose logs have unread records for a starved runner, and logs them.
func (eng *Engine) markStalls(ctx context.Context, all []Status) {
	var suspects []*Status
	for i := range all {
		if s := &all[i]; s.Unknown == nil && s.Unsettled.Unread > 0 && eng.starves(ctx, s.Subscription.UID) {
			suspects = append(suspects, s)
		}
	}
	if len(suspects) == 0 || !sleep.For(ctx, stallRecheck) {
		return
	}
	for _, s := range suspects {
		if !eng.starves(ctx, s.Subscription.UID) {
			continue
		}
		if s.Stalled = errStalled; eng.Warner.MayWarn(s.Subscription.UID + " stalled") {
			eng.Logger.Error(errStalled.Error(), "subscription", s.Subscription.FullName(), "events", s.Unsettled.Records)
		}
	}
}

// starves reports whether one of a subscription's runners is starved beside unread records.
func (eng *Engine) starves(ctx context.Context, uid string) bool {
	var runners, partitions []*runner
	eng.mu.Lock()
	if r := eng.runners[uid]; r != nil {
		runners, partitions = r.all(), r.partitions
	}
	eng.mu.Unlock()
	return slices.ContainsFunc(runners, func(r *runner) bool {
		if !r.isStarved() {
			return false
		}
		lag, err := eng.Backend.Lag(ctx, r.source, uid)
		// The lag of the first partition includes the other partitions, so it counts only while they have nothing unread.
		for i := 0; r == runners[0] && i < len(partitions) && err == nil; i++ {
			var other backend.Lag
			if other, err = eng.Backend.Lag(ctx, partitions[i].source, uid); other.Unread > 0 {
				return false
			}
		}
		return err == nil && lag.Unread > 0 && time.Since(lag.Oldest) >= stallAfter
	})
}
