package installation

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// quotaPoll is how often the in-memory quota usage is checked.
const quotaPoll = time.Second

// Spent records which quotas a namespace has exhausted. It only feeds the channels' status; dispatchers enforce quotas from their
// own measurements.
type Spent struct{ Log, Payloads bool }

// Filled returns a Go channel that receives each namespace whose usage has just reached a quota or dropped below it again. That
// namespace's SidestepChannels must then be reconciled.
func (s *System) Filled() <-chan event.TypedGenericEvent[*corev1.Namespace] { return s.filled }

// setQuotas applies the quotas of a configuration.
func (s *System) setQuotas(q manifest.Quotas) {
	s.pool.Swap.SetQuota(q.Log)
	if s.stores != nil {
		s.stores.Room().SetQuota(q.Payloads)
	}
}

// watchQuotas checks for exhausted quotas until ctx ends.
func (s *System) watchQuotas(ctx context.Context) {
	t := time.NewTicker(quotaPoll)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			s.checkQuotas(ctx)
		}
	}
}

func (s *System) checkQuotas(ctx context.Context) {
	is := make(map[string]Spent)
	for _, e := range s.pool.Swap.Exceeded() {
		is[e.Namespace] = Spent{Log: true}
	}
	if room := s.room.Load(); room != nil {
		for _, e := range room.Exceeded() {
			is[e.Namespace] = Spent{Log: is[e.Namespace].Log, Payloads: true}
		}
	}
	store := s.pool.Swap.Member(manifest.BackendEmbedded)
	full := store != nil && errors.Is(store.Room(""), backend.ErrFull)
	s.mu.Lock()
	was, wasFull := s.spent, s.diskFull
	s.spent, s.diskFull = is, full
	s.mu.Unlock()
	if full != wasFull {
		s.poke()
	}
	changed := slices.Collect(maps.Keys(is))
	for namespace := range was {
		if _, still := is[namespace]; !still {
			changed = append(changed, namespace)
		}
	}
	for _, namespace := range changed {
		if is[namespace] == was[namespace] {
			continue
		}
		n := new(corev1.Namespace)
		n.Name = namespace
		select {
		case s.filled <- event.TypedGenericEvent[*corev1.Namespace]{Object: n}:
		case <-ctx.Done():
			return
		}
	}
}

// oneNamespace reports whether all channels are in one namespace. Quotas then need not reserve a share of the storage for others.
func (s *System) oneNamespace() bool {
	var all v1alpha1.SidestepChannelList
	if err := s.Reader.List(context.Background(), &all, client.UnsafeDisableDeepCopy); err != nil {
		return false
	}
	return !slices.ContainsFunc(all.Items, func(c v1alpha1.SidestepChannel) bool { return c.Namespace != all.Items[0].Namespace })
}
