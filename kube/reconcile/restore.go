package reconcile

import (
	"context"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/internal/installation"
	"github.com/sidestep-dev/sidestep/kube/internal/inventory"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// restoreWait limits how long delivery stays paused while a backup is restored. Each restored subscription restarts the timer. We pause
// because objects come back one by one. A Trigger that is not back yet would miss events, and a nested flow could not return its answer to
// an outer flow that is not back yet.
const restoreWait = 10 * time.Minute

// formerGroups returns the consumer groups that earlier subscriptions left on the channel's log, and their total record count. It finds
// them in the inventory, so it asks the backend only if there are any.
func (w *work) formerGroups(ctx context.Context) (all []inventory.Entry, records int64, _ error) {
	for _, e := range w.settings.Stock.Get().All.Of(w.log()) {
		if channellog.Owns(w.stored.Status.Positions, e.Group) {
			continue
		}
		is, err := channellog.ContentsOf(ctx, w.admin, &e)
		if err != nil {
			return nil, 0, err
		}
		if is.Exists {
			all, records = append(all, e), records+is.Records
		}
	}
	return all, records, nil
}

// restorePlace recovers the backends and partition count of an existing log for a channel that has lost its status.
func (w *work) restorePlace(ctx context.Context) error {
	if w.c.Status.Place != nil {
		return nil
	}
	former, _, err := w.formerGroups(ctx)
	if err != nil || len(former) == 0 {
		return err
	}
	named := slices.IndexFunc(former, func(e inventory.Entry) bool { return e.Name != "" })
	w.c.Status.Place = former[max(named, 0)].Place.DeepCopy()
	return w.locate(ctx)
}

// adoptGroups lets each new subscription take over the consumer group of an earlier subscription with the same name. For example, a
// subscription restored from a backup has a new UID, but its events are still in the group named after the old UID.
func (w *work) adoptGroups(ctx context.Context, fresh []v1alpha1.Position) error {
	if len(fresh) == 0 {
		return nil
	}
	former, _, err := w.formerGroups(ctx)
	if err != nil {
		return err
	}
	for i := range fresh {
		p := &fresh[i]
		var own *inventory.Entry
		for j := range former {
			if e := &former[j]; e.Group == p.GroupName() {
				own = nil // nothing to take over: the subscription's own group exists, and only the status was lost
				break
			} else if e.Name == channellog.NameOf(&p.Subscriber) && !channellog.Owns(fresh, e.Group) && (own == nil || own.Removed) {
				own = e
			}
		}
		if own == nil {
			continue
		}
		if err := w.restoreSettings(ctx, own); err != nil {
			return err
		}
		p.Group, p.Restoring = own.Group, true
		w.settings.Stock.NoteAdoption()
		w.event(normal, "Adopted", "Subscription %s goes on with the stored events of its name", own.Name)
	}
	return nil
}

// restoreSettings is for a channel restored from a backup. It copies from the inventory what the manifests lack: the pause annotation, and
// the event filters of earlier workflow definitions. Runs that began under those definitions still need the filters.
func (w *work) restoreSettings(ctx context.Context, e *inventory.Entry) error {
	next := w.stored.DeepCopy()
	if e.Paused != "" && next.Annotations[adminapi.PausedAnnotation] == "" {
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, adminapi.PausedAnnotation, e.Paused)
	}
	if of := next.Spec.Workflow; of != nil {
		kept := flow.KeepListens(watch.Listens(of), watch.Listens(&v1alpha1.WorkflowOfChannel{Listens: e.Listens}), w.now)
		for _, l := range kept[len(of.Listens):] {
			of.Listens = append(of.Listens, v1alpha1.Listen{Filter: l.Filter, Attributes: l.Attributes, Until: &metav1.Time{Time: l.Until}})
		}
	}
	if equality.Semantic.DeepEqual(next, w.stored) {
		return nil
	}
	if err := w.Client.Patch(ctx, next, client.MergeFromWithOptions(w.stored, client.MergeFromWithOptimisticLock{})); err != nil {
		return err
	}
	w.writes.note(next)
	w.stored = next.DeepCopy()
	w.c.ObjectMeta, w.c.Spec = next.ObjectMeta, next.Spec
	return nil
}

// hasUnowned reports whether l contains a group on the channel's log that no subscription owns.
func (w *work) hasUnowned(l inventory.List) bool {
	return slices.ContainsFunc(l.Of(w.log()), func(e inventory.Entry) bool { return !channellog.Owns(w.c.Status.Positions, e.Group) })
}

// endRestore lets subscriptions that were restored from a backup start delivering. It waits until all the backup's subscriptions exist
// again, or restoreWait has passed. Meanwhile the Restored condition explains the wait.
func (w *work) endRestore() {
	is, manage, ps := w.settings.Stock.Get(), w.c.Conditions(), w.c.Status.Positions
	restoring := slices.ContainsFunc(ps, func(p v1alpha1.Position) bool { return p.Restoring })
	if restoring && w.now.Sub(is.Adopted) < restoreWait && (is.Incomplete || !is.Taken.After(is.Adopted)) {
		manage.MarkFalse(v1alpha1.ConditionRestored, "AwaitsFlows",
			"its events wait until all flows of the backup are applied, or none has come for %v; the annotation %s of the ConfigMap sidestep-state lists the missing ones",
			restoreWait, installation.UnownedAnnotation)
		w.soon(2 * installation.InventoryPoll)
		return
	}
	for i := range ps {
		ps[i].Restoring = false
	}
	if w.hasUnowned(is.Unowned) {
		manage.MarkFalse(v1alpha1.ConditionRestored, "EventsUnowned",
			"its log keeps events for a subscription that it does not have: see the annotation %s of the ConfigMap sidestep-state", installation.UnownedAnnotation)
		return
	}
	_ = manage.ClearCondition(v1alpha1.ConditionRestored)
}

// leaveLog deletes a deleted channel's consumer groups but keeps its log, and reports whether the groups are gone. It is used when the log
// also has events for other subscriptions, which may yet be restored from a backup.
func (w *work) leaveLog(ctx context.Context, drop func()) (bool, error) {
	if drop != nil {
		drop()
	} else if left, err := w.leftToDeliver(ctx); err != nil || left > 0 {
		return false, err
	}
	for _, group := range w.groups() {
		if err := w.admin.DeleteGroup(ctx, w.log(), group); err != nil && !isNotFound(err) {
			return false, err
		}
	}
	return true, nil
}
