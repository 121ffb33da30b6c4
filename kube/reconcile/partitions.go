package reconcile

import (
	"cmp"
	"context"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
)

// wantsPartitions returns how many partitions a new channel gets.
func (w *work) wantsPartitions() int {
	return cmp.Or(w.c.Spec.Partitions, w.settings.State.Config.Dispatch.Partitions)
}

// mayPartition returns an error if it is too early to create a PerKey channel with several partitions. All dispatchers must be upgraded
// first, because an old one would write every key to the first partition.
func (w *work) mayPartition() error {
	if w.wantsPartitions() <= 1 || !w.description().Ordered {
		return nil
	}
	switch f := w.Dispatchers.Await(w.key(), dispatcherpoll.Want{UID: w.c.UID, Partitions: true}); {
	case f == nil:
		return errBehind // the dispatchers have not replied yet
	case f.Former != "":
		return fmt.Errorf("a PerKey channel with several partitions waits for the upgrade to end: %s: %w", f.Former, backend.ErrUnavailable)
	}
	return nil
}

// grow adds partitions if the spec asks for more than the log has. It never removes any, and leaves ordered logs alone. The CRD forbids
// both, but a user can lower the count by first unsetting it. The status changes in two steps:
//
//	place.growing: 12     the new partitions are created, each with all existing consumer groups
//	place.partitions: 12  dispatchers start publishing to the new partitions
func (w *work) grow(ctx context.Context) error {
	p := w.c.Status.Place
	if p == nil || p.Growing == 0 && w.c.Spec.Partitions <= max(p.Partitions, 1) || w.description().Ordered {
		return nil
	}
	p.Growing = max(p.Growing, w.c.Spec.Partitions)
	if err := w.save(ctx); err != nil {
		return err
	}
	if err := w.admin.Set(w.log(), w.place()); err != nil {
		return err
	}
	if _, err := w.admin.EnsureLog(ctx, w.description()); err != nil {
		return err
	}
	for i := range w.c.Status.Positions {
		if at := &w.c.Status.Positions[i]; at.State != v1alpha1.Pending && at.State != v1alpha1.Leaving {
			if err := w.admin.EnsureGroup(ctx, w.log(), backend.Group{Name: at.GroupName()}); err != nil {
				return err
			}
		}
	}
	p = w.c.Status.Place
	p.Partitions, p.Growing = p.Growing, 0
	if err := w.save(ctx); err != nil {
		return err
	}
	w.event(normal, "PartitionsAdded", "The log has %d partitions", p.Partitions)
	return w.admin.Set(w.log(), w.place())
}
