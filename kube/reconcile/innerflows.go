package reconcile

import (
	"context"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// inInnerFlows counts the events that c has sent to nested flows and still expects back. Call it only for a deleted channel, or for a
// temporary channel that keeps a removed subscription's events.
func (w *work) inInnerFlows(ctx context.Context, c *v1alpha1.SidestepChannel) (int64, error) {
	if !c.Spec.AwaitFlows || remover.FlowOf(origin(c)) == (remover.Flow{}) {
		return 0, nil
	}
	var all v1alpha1.SidestepChannelList
	if err := w.Client.List(ctx, &all, client.UnsafeDisableDeepCopy); err != nil {
		return 0, err
	}
	outer := *c
	outer.Status.Backend = "any" // set a dummy backend, because watch.Table skips channels that have none
	list := []*v1alpha1.SidestepChannel{&outer}
	for i := range all.Items {
		if other := &all.Items[i]; other.DeletionTimestamp.IsZero() && !channellog.IsHeld(other) {
			list = append(list, other)
		}
	}
	if !watch.Known(&outer) {
		return 0, nil
	}
	table, _, _ := watch.Table(list, watch.Options{ClusterDomain: w.ClusterDomain, Dispatcher: w.Dispatcher})
	events := make(remover.Events)
	err := events.AddInInnerFlows(ctx, w.admin, table, table.Channels[0])
	return int64(len(events)), err
}
