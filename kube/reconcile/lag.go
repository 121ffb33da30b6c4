package reconcile

import (
	"context"
	"errors"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// lags measures the unsettled records, from time to time.
func (w *work) lags(ctx context.Context) error {
	w.mu.Lock()
	pause := lagPause(len(w.looked))
	w.mu.Unlock()
	w.soon(pause)
	status := &w.c.Status
	if len(status.Positions) > 0 && !w.due(w.key(), w.now) {
		return nil
	}
	w.expires()
	var most int64
	status.OldestUnsettled = nil
	for i := range status.Positions {
		p := &status.Positions[i]
		if !p.Delivered() {
			continue
		}
		left, err := w.backlog(ctx, p)
		if errors.Is(err, backend.ErrNotFound) {
			err = w.makeAnew(ctx, p)
		}
		if err != nil {
			return err
		}
		events := left.Unsettled.Records - left.Journaled
		if isHeld(w.c) { // people decide by this number whether to drop the channel
			events += left.Kept.Records
		}
		if isHeld(w.c) && left.Journaled > 0 {
			parts, err := channel.WaitingParts(ctx, w.admin, channel.Group{Log: w.log(), UID: p.GroupName()})
			if err != nil {
				return err
			}
			events += parts
		}
		most = max(most, events)
		status.OldestUnsettled = oldest(status.OldestUnsettled, left.OldestDue)
	}
	if isHeld(w.c) {
		inner, err := w.inInnerFlows(ctx, w.c)
		if err != nil {
			return err
		}
		most += inner
	}
	status.Lag = &most
	return nil
}

// due reports whether a channel's lags are to be looked at again, and notes that
// they are.
func (r *Reconciler) due(key types.NamespacedName, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.looked[key]) < lagPause(len(r.looked))*9/10 { // it may be looked at a little early
		return false
	}
	if r.looked == nil {
		r.looked = make(map[types.NamespacedName]time.Time)
	}
	r.looked[key] = now
	return true
}

// lookAgain has a channel's lags looked at with its next reconciliation.
func (r *Reconciler) lookAgain(key types.NamespacedName) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.looked[key]; known {
		r.looked[key] = time.Time{}
	}
}

// lagPause returns how long it takes until the lags of a channel are looked at again, among so many.
func lagPause(channels int) time.Duration {
	return min(max(lagFirst, time.Duration(channels)*lagEach), lagPoll)
}
