package reconcile

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// makeAnew makes the group of a position after the backend has lost it or its log. The log comes with all its
// groups, and the status stays as it is: dispatchers go on publishing, and a log keeps no record for a missing group.
func (w *work) makeAnew(ctx context.Context, lost *v1alpha1.Position) error {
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
		nameOf(&lost.Subscriber))
	return nil
}
