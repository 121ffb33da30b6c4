package installation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/internal/inventory"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// InventoryPoll is how often the inventory is compared with the channels in the cache.
const InventoryPoll = time.Second

// stock is a snapshot of the inventory of consumer groups. Its slices and maps are immutable.
type stock struct {
	All inventory.List
	// Unowned lists the consumer groups that belong to no channel. The map below has the latest record count of each.
	Unowned inventory.List
	records map[inventory.ID]count
	// Incomplete is true while a backup is being restored and some of its subscriptions have not been recreated yet.
	Incomplete bool
	// Taken is when the channels were listed for this snapshot. Adopted is the last time that a subscription restored from a backup took
	// over its old consumer group. Initially it is the controller's start time.
	Taken, Adopted time.Time
}

// sharedStock holds the latest inventory of consumer groups, behind a lock. System writes it, and reconcilers read it. A nil *sharedStock
// is empty.
type sharedStock struct {
	mu sync.Mutex
	is stock
}

// Get returns the latest snapshot.
func (s *sharedStock) Get() stock {
	if s == nil {
		return stock{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.is
}

// NoteAdoption records that a restored subscription has just taken over its old consumer group.
func (s *sharedStock) NoteAdoption() { s.change(func(is *stock) { is.Adopted = time.Now() }) }

func (s *sharedStock) change(f func(*stock)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(&s.is)
}

// loadInventory decodes the inventory stored in cm. It is called before any channel is reconciled.
func (s *System) loadInventory(cm *corev1.ConfigMap) {
	all, err := inventory.Decode(cm.BinaryData[inventory.Key])
	if err != nil {
		s.Logger.Error("the inventory is damaged, and is made anew: restored flows do not find their events", "error", err)
	}
	s.stock.change(func(is *stock) { *is = stock{All: all, Adopted: time.Now()} })
}

// entriesOf returns an inventory entry for each consumer group of the given channels.
func entriesOf(channels ...v1alpha1.SidestepChannel) inventory.List {
	var all []inventory.Entry
	for i := range channels {
		c := &channels[i]
		if c.Status.Place == nil {
			continue
		}
		leaves := !c.DeletionTimestamp.IsZero() || channellog.IsHeld(c) || c.Labels[returnedLabel] != ""
		for j := range c.Status.Positions {
			p := &c.Status.Positions[j]
			e := inventory.Entry{
				ID: inventory.ID{Log: watch.Key(c.Namespace, c.Name), Group: p.GroupName()}, Name: channellog.NameOf(&p.Subscriber), Place: *c.Status.Place,
				Removed: leaves || p.Since != nil, Paused: c.Annotations[adminapi.PausedAnnotation],
			}
			if w := c.Spec.Workflow; w != nil {
				e.Listens = w.Listens
			}
			all = append(all, e)
		}
	}
	return inventory.Sorted(all)
}

// inventoryKeeper holds what the keepInventory loop remembers between iterations.
type inventoryKeeper struct {
	*System
	nextSearch map[string]time.Time // keyed by backend ID
	written    inventory.List
	encoded    []byte // cached encoding of the written list
	// owned caches the consumer groups that belong to channels, as of the resource versions below.
	owned    inventory.List
	versions map[types.UID]string
}

// keepInventory saves the list of consumer groups in sidestep-state, and reports groups that no channel owns, until ctx ends.
func (s *System) keepInventory(ctx context.Context) {
	k := &inventoryKeeper{System: s, nextSearch: make(map[string]time.Time)}
	for said := (time.Time{}); sleep.For(ctx, InventoryPoll); {
		if _, err := s.Backend(ctx); err != nil {
			continue // the stored inventory may not be loaded yet
		}
		if err := k.refresh(ctx); err != nil && ctx.Err() == nil && time.Since(said) >= reportInterval {
			said = time.Now()
			s.Logger.Warn("the inventory, which a restore needs, may be out of date; trying again", "error", err)
		}
	}
}

func (k *inventoryKeeper) refresh(ctx context.Context) error {
	// Search the backends for consumer groups before listing the channels. Otherwise a group created in between would look unowned.
	found, searchErr := k.search(ctx)
	was, next := k.stock.Get(), stock{Taken: time.Now()}
	var channels v1alpha1.SidestepChannelList
	if err := k.Reader.List(ctx, &channels, client.UnsafeDisableDeepCopy); err != nil {
		return fmt.Errorf("list channels: %w", err)
	}
	cm, err := k.configMap(ctx, clusterbackends.StateName)
	if err != nil || cm == nil {
		return err
	}
	changed, unowned := k.follow(channels.Items) || len(found) > 0 || was.Taken.IsZero(), slices.Clone(was.Unowned)
	if changed {
		unowned = inventory.Sorted(slices.Concat(was.All, found)).Without(k.owned)
	}
	next.Unowned, next.records = k.countUnowned(ctx, unowned, was.records)
	dropErr := k.dropAsAsked(ctx, cm, &next)
	next.All, next.Incomplete = was.All, isIncomplete(next.Unowned, channels.Items)
	if changed || len(next.Unowned) != len(was.Unowned) {
		next.All = inventory.Sorted(slices.Concat(k.owned, next.Unowned))
	}
	k.stock.change(func(is *stock) { next.Adopted = is.Adopted; *is = next })
	return errors.Join(searchErr, dropErr, k.write(ctx, cm, &next))
}

// follow updates k.owned, and reports whether any channel has changed.
func (k *inventoryKeeper) follow(channels []v1alpha1.SidestepChannel) (changed bool) {
	changed = len(channels) != len(k.versions)
	for i := 0; i < len(channels) && !changed; i++ {
		changed = k.versions[channels[i].UID] != channels[i].ResourceVersion
	}
	if changed {
		k.owned, k.versions = entriesOf(channels...), make(map[types.UID]string, len(channels))
		for i := range channels {
			k.versions[channels[i].UID] = channels[i].ResourceVersion
		}
	}
	return changed
}

func isIncomplete(unowned inventory.List, channels []v1alpha1.SidestepChannel) bool {
	for i := range channels {
		if slices.ContainsFunc(channels[i].Status.Positions, func(p v1alpha1.Position) bool { return p.Restoring && p.State == v1alpha1.Pending }) {
			return true
		}
	}
	return slices.ContainsFunc(unowned, func(e inventory.Entry) bool { return !e.Removed })
}

// write stores the inventory in sidestep-state, unless the cached copy of that ConfigMap already matches.
func (k *inventoryKeeper) write(ctx context.Context, cached *corev1.ConfigMap, is *stock) error {
	if !reflect.DeepEqual(is.All, k.written) {
		encoded, err := is.All.Encode()
		if err != nil {
			return err
		}
		k.encoded = encoded
	}
	k.written = is.All // assign even if equal, so that the next DeepEqual sees the same slice and returns quickly
	report := is.report()
	if bytes.Equal(cached.BinaryData[inventory.Key], k.encoded) && cached.Annotations[UnownedAnnotation] == report {
		return nil
	}
	if report != "" && cached.Annotations[UnownedAnnotation] == "" {
		k.Events.Eventf(cached, nil, warning, "EventsUnowned", "Reconcile",
			"%d stored subscriptions belong to no flow: the annotation %s lists them", len(is.Unowned), UnownedAnnotation)
	}
	return k.note(ctx, func(cm *corev1.ConfigMap) {
		cm.BinaryData = map[string][]byte{inventory.Key: k.encoded}
		if delete(cm.Annotations, UnownedAnnotation); report != "" {
			metav1.SetMetaDataAnnotation(&cm.ObjectMeta, UnownedAnnotation, report)
		}
	})
}
