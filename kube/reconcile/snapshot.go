package reconcile

import (
	"context"
	"sync"
	"sync/atomic"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// A snapshot has all channels of the cluster at one moment. Workers share it, so nothing in it may be changed. A worker that keeps a
// channel while it waits for a backend copies it first, because a pointer would keep the whole list in memory.
type snapshot struct {
	number   uint64
	channels []*v1alpha1.SidestepChannel
	byKey    map[string]*v1alpha1.SidestepChannel
	table    *flow.Table // built by tableOf, under snapshots.mu
}

// snapshots takes one snapshot at a time. When a namespace is deleted, every worker needs all channels at once, and a list and a routing
// table for each would exceed the controller's memory.
type snapshots struct {
	begun  atomic.Uint64
	mu     sync.Mutex
	latest *snapshot
}

// snapshot returns a snapshot that was begun after the call, so it is as fresh as a list of the caller's own.
func (r *Reconciler) snapshot(ctx context.Context) (*snapshot, error) {
	s := &r.snapshots
	before := s.begun.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.latest != nil && s.latest.number > before {
		return s.latest, nil
	}
	next := &snapshot{number: s.begun.Add(1)}
	var all v1alpha1.SidestepChannelList
	if err := r.Client.List(ctx, &all, client.UnsafeDisableDeepCopy); err != nil {
		return nil, err
	}
	next.channels = make([]*v1alpha1.SidestepChannel, len(all.Items))
	next.byKey = make(map[string]*v1alpha1.SidestepChannel, len(all.Items))
	for i := range all.Items {
		c := &all.Items[i]
		next.channels[i], next.byKey[watch.Key(c.Namespace, c.Name)] = c, c
	}
	s.latest = next
	return next, nil
}

// tableOf returns a snapshot's routing table. Most users of a snapshot need none, so it is built on demand.
func (r *Reconciler) tableOf(s *snapshot) *flow.Table {
	r.snapshots.mu.Lock()
	defer r.snapshots.mu.Unlock()
	if s.table == nil {
		s.table, _, _ = watch.Table(s.channels, watch.Options{ClusterDomain: r.ClusterDomain, Dispatcher: r.Dispatcher})
	}
	return s.table
}
