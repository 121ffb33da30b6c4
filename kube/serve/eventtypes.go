package serve

import (
	"context"
	"crypto/md5" // it names objects as Knative does
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	eventingv1beta3 "knative.dev/eventing/pkg/apis/eventing/v1beta3"
	"knative.dev/eventing/pkg/apis/feature"
	"knative.dev/eventing/pkg/utils"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

const (
	// maxEventTypes limits the EventTypes per Broker or channel. Without it, a source attribute that contains an order ID or a
	// file name would create one EventType per order or file.
	maxEventTypes = 100
	// maxEventTypeBytes limits the combined length of type and source. Events that exceed it get no EventType.
	maxEventTypeBytes = 1 << 10

	// eventTypesPause is how long new types are batched. eventTypesRetry is the delay after an API server error.
	eventTypesPause = time.Second
	eventTypesRetry = 10 * time.Second
	// eventTypesForget is how often the cache of created EventTypes is cleared, so that deleted ones are recreated.
	eventTypesForget = 10 * time.Minute

	// ownerLabel has the UID of the Broker or channel that an EventType was made for.
	ownerLabel = "messaging.sidestep.dev/event-type-of"
)

// eventTypes creates EventTypes for the events that enter Brokers and channels, if Knative's eventtype-auto-create is on.
type eventTypes struct {
	features func() feature.Flags
	object   func(key string) *v1alpha1.SidestepChannel
	api      client.Client
	logger   *slog.Logger

	fresh chan struct{} // signals that a new type was seen; capacity 1
	mu    sync.RWMutex
	seen  map[types.NamespacedName]*seenTypes // keyed by channel
}

// seenTypes are the types of the events that entered one channel.
type seenTypes struct {
	made map[typeAndSource]bool // false until the EventType has been created
	full bool                   // the limit was reached and logged
}

type typeAndSource struct{ eventType, source string }

func newEventTypes(p *process) (*eventTypes, error) {
	scheme := runtime.NewScheme()
	if err := eventingv1beta3.AddToScheme(scheme); err != nil {
		return nil, err
	}
	api, err := client.New(p.API, client.Options{Scheme: scheme})
	if err != nil {
		return nil, err
	}
	return &eventTypes{
		features: p.watcher.Features, object: p.watcher.Channel, api: api, logger: p.Logger,
		fresh: make(chan struct{}, 1), seen: make(map[types.NamespacedName]*seenTypes),
	}, nil
}

// entered implements replica.Engine.Entered. It queues an EventType for creation if e's type and source are new.
func (t *eventTypes) entered(c *channel.Channel, e *event.Event) {
	if !t.features().IsEnabled(feature.EvenTypeAutoCreate) || len(e.Type)+len(e.Source) > maxEventTypeBytes {
		return
	}
	name, is := types.NamespacedName{Namespace: c.Namespace, Name: c.Name}, typeAndSource{e.Type, e.Source}
	t.mu.RLock()
	of := t.seen[name]
	known := of != nil && (of.has(is) || of.full && len(of.made) >= maxEventTypes)
	t.mu.RUnlock()
	if known {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if of = t.seen[name]; of == nil {
		of = &seenTypes{made: make(map[typeAndSource]bool)}
		t.seen[name] = of
	}
	switch {
	case of.has(is):
	case len(of.made) >= maxEventTypes:
		t.markFull(name, of)
	default:
		of.made[typeAndSource{strings.Clone(e.Type), strings.Clone(e.Source)}] = false
		t.wake()
	}
}

// markFull records that a channel has reached maxEventTypes, and logs it once. The caller must hold t.mu.
func (t *eventTypes) markFull(name types.NamespacedName, of *seenTypes) {
	if !of.full {
		t.logger.Warn("no more EventTypes are made for a Broker or channel: its events have too many types and sources",
			"channel", name.String(), "most", maxEventTypes)
	}
	of.full = true
}

func (s *seenTypes) has(is typeAndSource) bool {
	_, known := s.made[is]
	return known
}

func (t *eventTypes) wake() {
	select {
	case t.fresh <- struct{}{}:
	default:
	}
}

// run creates queued EventTypes until ctx ends.
func (t *eventTypes) run(ctx context.Context) {
	forget := time.NewTicker(eventTypesForget)
	defer forget.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-forget.C:
			t.forget()
			continue
		case <-t.fresh:
		}
		pause := eventTypesPause
		if err := t.makeAll(ctx); err != nil && ctx.Err() == nil {
			t.logger.Warn("EventTypes cannot be made; trying again", "error", err)
			pause = eventTypesRetry
			t.wake()
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
}

// forget clears the cache of seen types so that they are checked again, and drops deleted channels.
func (t *eventTypes) forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, of := range t.seen {
		if t.object(watch.Key(name.Namespace, name.Name)) == nil {
			delete(t.seen, name)
			continue
		}
		clear(of.made)
	}
}

// makeAll creates all queued EventTypes.
func (t *eventTypes) makeAll(ctx context.Context) error {
	missing := make(map[types.NamespacedName][]typeAndSource)
	t.mu.RLock()
	for name, of := range t.seen {
		for is, made := range of.made {
			if !made {
				missing[name] = append(missing[name], is)
			}
		}
	}
	t.mu.RUnlock()
	var errs []error
	for name, all := range missing {
		c := t.object(watch.Key(name.Namespace, name.Name))
		if c == nil {
			continue // the channel is being deleted, along with its EventTypes
		}
		made, full, err := t.makeFor(ctx, c, all)
		t.done(name, made, full)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (t *eventTypes) done(name types.NamespacedName, made []typeAndSource, full bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	of := t.seen[name]
	for _, is := range made {
		of.made[is] = true
	}
	if full {
		t.markFull(name, of)
	}
}

// makeFor creates one channel's EventTypes. It returns the types that need no retry, because they now exist or the channel has reached
// maxEventTypes.
func (t *eventTypes) makeFor(
	ctx context.Context, c *v1alpha1.SidestepChannel, all []typeAndSource,
) (made []typeAndSource, full bool, err error) {
	gvk, owner := c.Recipient()
	var there eventingv1beta3.EventTypeList
	err = t.api.List(ctx, &there, client.InNamespace(c.Namespace), client.MatchingLabels{ownerLabel: string(owner.UID)})
	if err != nil {
		return nil, false, fmt.Errorf("list EventTypes in %s: %w", c.Namespace, err)
	}
	names := make(map[string]bool, len(there.Items))
	for i := range there.Items {
		names[there.Items[i].Name] = true
	}
	var errs []error
	for _, is := range all {
		et := eventTypeOf(gvk.GroupVersion().String(), gvk.Kind, &owner, is)
		if !names[et.Name] && len(names) >= maxEventTypes {
			return all, true, errors.Join(errs...)
		}
		if !names[et.Name] {
			if err := t.create(ctx, et); err != nil {
				errs = append(errs, err)
				continue
			}
		}
		names[et.Name] = true
		made = append(made, is)
	}
	return made, false, errors.Join(errs...)
}

// create creates an EventType. It returns an error only if a retry may help.
func (t *eventTypes) create(ctx context.Context, et *eventingv1beta3.EventType) error {
	switch err := t.api.Create(ctx, et); {
	case err == nil, apierrors.IsAlreadyExists(err): // made by hand, or by another dispatcher just now
		return nil
	case apierrors.IsInvalid(err), apierrors.IsBadRequest(err), apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
		t.logger.Info("an EventType is refused", "namespace", et.Namespace, "name", et.Name, "error", err)
		return nil
	default:
		return fmt.Errorf("make EventType %s/%s: %w", et.Namespace, et.Name, err)
	}
}

// eventTypeOf builds the same EventType as Knative's own Brokers and channels, and adds ownerLabel.
func eventTypeOf(apiVersion, kind string, owner *metav1.ObjectMeta, is typeAndSource) *eventingv1beta3.EventType {
	source := ""
	if u, err := apis.ParseURL(is.source); err == nil {
		source = u.String()
	}
	return &eventingv1beta3.EventType{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: owner.Namespace, Name: eventTypeName(owner, is), Labels: map[string]string{ownerLabel: string(owner.UID)},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: apiVersion, Kind: kind, Name: owner.Name, UID: owner.UID}},
		},
		Spec: eventingv1beta3.EventTypeSpec{
			Reference:   &duckv1.KReference{APIVersion: apiVersion, Kind: kind, Namespace: owner.Namespace, Name: owner.Name},
			Description: "Made for events that came, as eventtype-auto-create is on",
			Attributes: []eventingv1beta3.EventAttributeDefinition{
				{Name: "type", Value: is.eventType, Required: true},
				{Name: "source", Value: source, Required: true},
				{Name: "schemadata", Required: true},
				{Name: "specversion", Value: "1.0", Required: true},
				{Name: "id", Required: true},
			},
		},
	}
}

// eventTypeName returns the name that Knative would give the EventType, so that Knative and Sidestep do not create duplicates.
func eventTypeName(owner *metav1.ObjectMeta, is typeAndSource) string {
	sum := md5.Sum([]byte(is.eventType + is.source + owner.Namespace + owner.Name)) // must match Knative's hash
	return utils.ToDNS1123Subdomain(fmt.Sprintf("et-%s-%x", owner.Name, sum))
}
