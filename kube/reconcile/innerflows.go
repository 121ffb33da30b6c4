package reconcile

import (
	"context"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// innerFlowTables limits how many workers are in inInnerFlows, as each keeps its own routing table of the cluster while it reads logs.
var innerFlowTables = make(chan struct{}, 8)

// inInnerFlows counts the events that c has sent to nested flows and still expects back. Call it only for a deleted channel, or for a
// temporary channel that keeps a removed subscription's events.
func (w *work) inInnerFlows(ctx context.Context, c *v1alpha1.SidestepChannel) (int64, error) {
	if !c.Spec.AwaitFlows || remover.FlowOf(origin(c)) == (remover.Flow{}) {
		return 0, nil
	}
	select {
	case innerFlowTables <- struct{}{}:
		defer func() { <-innerFlowTables }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	all, err := w.snapshot(ctx)
	if err != nil {
		return 0, err
	}
	outer := *c
	outer.Status.Backend = "any" // set a dummy backend, because watch.Table skips channels that have none
	list := []*v1alpha1.SidestepChannel{&outer}
	for _, other := range all.channels {
		if other.DeletionTimestamp.IsZero() && !channellog.IsHeld(other) {
			list = append(list, other)
		}
	}
	if !watch.Known(&outer) {
		return 0, nil
	}
	table, _, _ := watch.Table(list, watch.Options{ClusterDomain: w.ClusterDomain, Dispatcher: w.Dispatcher})
	events := make(remover.Events)
	err = events.AddInInnerFlows(ctx, w.admin, table, table.Channels[0])
	return int64(len(events)), err
}
