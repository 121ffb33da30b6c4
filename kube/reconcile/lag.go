package reconcile

import (
	"context"
	"errors"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
)

// lags updates the channel's lag (its number of unacked records) in the status, if a measurement is due.
func (w *work) lags(ctx context.Context) error {
	w.mu.Lock()
	pause := lagPause(len(w.lagChecked))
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
			err = w.recreateGroup(ctx, p)
		}
		if err != nil {
			return err
		}
		events := left.Unsettled.Records - left.Journaled
		if channellog.IsHeld(w.c) { // for a removed subscription, count dead letters too: operators use the total to decide what to drop
			events += left.Kept.Records
		}
		if channellog.IsHeld(w.c) && left.Journaled > 0 {
			parts, err := channel.WaitingParts(ctx, w.admin, channel.Group{Log: w.log(), UID: p.GroupName()})
			if err != nil {
				return err
			}
			events += parts
		}
		most = max(most, events)
		status.OldestUnsettled = oldest(status.OldestUnsettled, left.OldestDue)
	}
	if channellog.IsHeld(w.c) {
		inner, err := w.inInnerFlows(ctx, w.c)
		if err != nil {
			return err
		}
		most += inner
	}
	status.Lag = &most
	return nil
}

// due reports whether a channel's lag should be measured now. If so, it records the time.
func (r *Reconciler) due(key types.NamespacedName, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.lagChecked[key]) < lagPause(len(r.lagChecked))*9/10 { // tolerate a slightly early requeue
		return false
	}
	if r.lagChecked == nil {
		r.lagChecked = make(map[types.NamespacedName]time.Time)
	}
	r.lagChecked[key] = now
	return true
}

// invalidateLag makes the next reconciliation measure the channel's lag.
func (r *Reconciler) invalidateLag(key types.NamespacedName) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.lagChecked[key]; known {
		r.lagChecked[key] = time.Time{}
	}
}

// lagPause returns the interval between lag measurements of one channel, given the total number of channels.
func lagPause(channels int) time.Duration {
	return min(max(minLagPoll, time.Duration(channels)*lagEach), maxLagPoll)
}
