package reconcile

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
)

// recreateGroup recreates a consumer group that the backend has lost, and the log too if needed. Dispatchers keep publishing meanwhile. So
// the log and all its groups are created in one call: a group added later would miss the first records.
func (w *work) recreateGroup(ctx context.Context, lost *v1alpha1.Position) error {
	if err := w.confirm(ctx); err != nil {
		return err
	}
	var groups backend.Groups
	for i := range w.c.Status.Positions {
		if p := &w.c.Status.Positions[i]; p == lost || p.Delivered() {
			groups = append(groups, backend.Group{Name: p.GroupName()})
		}
	}
	l := w.description()
	l.Groups = &groups
	if _, err := w.admin.EnsureLog(ctx, l); err != nil {
		return err
	}
	w.event(warning, "PositionLost", "The backend had lost the position of subscription %s, with any events that waited for it; it is made anew",
		channellog.NameOf(&lost.Subscriber))
	return nil
}
