package eventing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"knative.dev/eventing/pkg/apis/feature"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"knative.dev/pkg/kmeta"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/trap"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Triggers reconciles the Triggers of our Brokers.
type Triggers struct{ Shared }

// Reconcile implements reconcile.Reconciler.
func (r *Triggers) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	stored := new(eventingv1.Trigger)
	if err := r.Client.Get(ctx, req.NamespacedName, stored); err != nil {
		r.Refs.Track(ctx, req.NamespacedName)
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if !stored.DeletionTimestamp.IsZero() {
		return ctrl.Result{}, nil // Kubernetes garbage-collects the Trigger's channel
	}
	flags, err := r.Features(ctx)
	if err != nil {
		return ctrl.Result{}, err
	}
	w := &trigger{Triggers: r, Trigger: stored.DeepCopy(), flags: flags}
	key, b := brokerOf(stored, flags), new(eventingv1.Broker)
	err = r.Client.Get(ctx, key, b)
	switch {
	case apierrors.IsNotFound(err):
		w.withoutBroker(key.Name)
		return outcome(ctx, r.save(ctx, stored, w.Trigger))
	case err != nil:
		return ctrl.Result{}, fmt.Errorf("read Broker %s: %w", key, err)
	case !ours(b):
		w.warnOfJoin(b)
		return outcome(ctx, w.release(ctx))
	}
	w.Status.InitializeConditions()
	w.Status.ObservedGeneration = w.Generation
	err = w.reconcile(ctx, b)
	if !apierrors.IsConflict(err) && !errors.Is(err, errBehind) { // a stale cache is no refusal
		err = errors.Join(err, r.noteRefusal(ctx, stored, &w.Status.Status, (&sequence.Trigger{Name: w.Name}).ChannelName()))
	}
	return r.outcome(ctx, w.Trigger, errors.Join(err, r.save(ctx, stored, w.Trigger)))
}

// brokerOf returns the Broker that a Trigger names.
func brokerOf(t *eventingv1.Trigger, flags feature.Flags) types.NamespacedName {
	if ref := t.Spec.BrokerRef; ref != nil && flags.IsCrossNamespaceEventLinks() {
		return types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	}
	return types.NamespacedName{Namespace: t.Namespace, Name: t.Spec.Broker}
}

// trigger holds the state of one reconciliation of a Trigger.
type trigger struct {
	*Triggers
	*eventingv1.Trigger
	flags feature.Flags
}

// withoutBroker records in the Trigger's status that its Broker is missing. Knative's controller does the same, since nobody can tell
// whose Trigger this is. We use Knative's reason string, so that the two do not keep overwriting each other.
func (w *trigger) withoutBroker(name string) {
	const reason = "BrokerDoesNotExist"
	if is := w.Status.GetCondition(eventingv1.TriggerConditionBroker); is == nil || is.Reason != reason {
		w.Status.InitializeConditions()
		w.Status.MarkBrokerFailed(reason, "Broker %q does not exist", name)
	}
}

// release deletes the channel of a Trigger whose Broker is no longer a Sidestep Broker.
func (w *trigger) release(ctx context.Context) error {
	c := new(v1alpha1.SidestepChannel)
	err := w.Client.Get(ctx, types.NamespacedName{Namespace: w.Namespace, Name: (&sequence.Trigger{Name: w.Name}).ChannelName()}, c)
	if err != nil || !c.DeletionTimestamp.IsZero() || !metav1.IsControlledBy(c, w.Trigger) {
		return client.IgnoreNotFound(err)
	}
	return client.IgnoreNotFound(w.Client.Delete(ctx, c, client.Preconditions{UID: &c.UID}))
}

// reconcile routes the Broker's events to the Trigger's subscriber. If a dependency is missing, it sets a condition and leaves
// the previous routing in effect.
func (w *trigger) reconcile(ctx context.Context, b *eventingv1.Broker) error {
	w.Status.PropagateBrokerCondition(b.Status.GetTopLevelCondition())
	delivery := w.delivery(b).DeepCopy()
	depends := w.track(ctx)
	err := errors.Join(w.subscriber(ctx), w.deadLetterSink(ctx, b), w.identity(ctx), w.dependency(ctx, depends))
	switch {
	case err != nil:
		return err
	case b.Status.Address == nil:
		w.Status.MarkSubscribedUnknown("BrokerHasNoAddress", "the Broker has no address yet")
		return nil // the Trigger is requeued when the Broker changes
	}
	if w.Status.DeliveryStatus.IsSet() {
		if delivery == nil {
			delivery = new(eventingduckv1.DeliverySpec)
		}
		sink := eventingduckv1.NewDestinationFromDeliveryStatus(w.Status.DeliveryStatus)
		delivery.DeadLetterSink = &sink
	}
	want, err := w.channel(b, delivery)
	if err != nil {
		w.Status.MarkNotSubscribed("AnnotationRefused", "%v", err)
		return nil // retrying is pointless until the annotation is edited
	}
	if want.Spec.Trigger.BackoffMax, err = w.backoffMax(ctx, b); err != nil {
		return err
	}
	if _, warning := trap.OrderIgnored(w.Annotations); warning != "" && want.Spec.Ordering != v1alpha1.PerKey {
		w.Events.Eventf(w.Trigger, b, corev1.EventTypeWarning, "OrderIgnored", "Reconcile", "%s", warning)
	}
	w.doubts(watch.FilterDoubts(want.Spec.Trigger))
	c, err := w.ensure(ctx, w.Trigger, want)
	if err != nil {
		w.Status.MarkNotSubscribed(reasonOf(err), "%v", err)
		return err
	}
	w.Status.PropagateSubscriptionCondition(subscribed(c))
	followWarnings(w.GetConditionSet().Manage(&w.Status), c.Conditions(), v1alpha1.ConditionLimitsKept, v1alpha1.ConditionTrapFree)
	return nil
}

// retriesKnown is an informational condition that names the source of the Trigger's retry settings. It is always True.
const retriesKnown apis.ConditionType = "RetriesKnown"

// delivery returns the Trigger's delivery spec, or else the Broker's. It records in the status which one applies.
func (w *trigger) delivery(b *eventingv1.Broker) *eventingduckv1.DeliverySpec {
	manage := w.GetConditionSet().Manage(&w.Status)
	d := cmp.Or(w.Spec.Delivery, b.Spec.Delivery)
	switch {
	case d == nil || *d == eventingduckv1.DeliverySpec{}:
		manage.MarkTrueWithReason(retriesKnown, "Default", "dispatch.retry in config-sidestep says how it is retried")
	case w.Spec.Delivery != nil:
		manage.MarkTrueWithReason(retriesKnown, "OfTrigger", "spec.delivery of this Trigger says how it is retried")
	default:
		manage.MarkTrueWithReason(retriesKnown, "OfBroker", "spec.delivery of the Broker says how it is retried; "+
			"Knative takes that from config-br-defaults for a Broker made without one, so write delivery: {} for Sidestep's default")
	}
	return d
}

// filterMatches is False while some part of the filter can never match an event. This condition does not affect Ready.
const filterMatches apis.ConditionType = "FilterMatches"

func (w *trigger) doubts(all []string) {
	manage := w.GetConditionSet().Manage(&w.Status)
	if len(all) == 0 {
		_ = manage.ClearCondition(filterMatches)
		return
	}
	manage.MarkFalse(filterMatches, "NeverMatches", "no event can match a part of the filter: %s", strings.Join(all, "; "))
}

// channel returns the desired state of the Trigger's channel.
func (w *trigger) channel(b *eventingv1.Broker, delivery *eventingduckv1.DeliverySpec) (*v1alpha1.SidestepChannel, error) {
	mode, err := shortCircuit(b)
	if err != nil {
		return nil, err
	}
	ordered, err := ordering(w.Trigger)
	if err != nil {
		return nil, err
	}
	joined, err := joinOf(w.Trigger, ordered)
	if err != nil {
		return nil, err
	}
	of := &v1alpha1.TriggerOfChannel{
		Join:   joined,
		Ref:    v1alpha1.StepRef(w.Spec.Subscriber.Ref, w.Namespace),
		Broker: b.Namespace + "/" + (&sequence.Broker{Name: b.Name}).ChannelName(),
		Subscriber: eventingduckv1.SubscriberSpec{
			UID: w.UID, Name: &w.Name, Delivery: delivery, Auth: w.Status.Auth,
			SubscriberURI: w.Status.SubscriberURI, SubscriberCACerts: w.Status.SubscriberCACerts, SubscriberAudience: w.Status.SubscriberAudience,
			ReplyURI: b.Status.Address.URL, ReplyCACerts: b.Status.Address.CACerts, ReplyAudience: b.Status.Address.Audience,
		},
	}
	of.InheritsDelivery = w.Spec.Delivery == nil && b.Spec.Delivery != nil
	switch {
	case len(w.Spec.Filters) > 0: // spec.filters overrides spec.filter
		of.Filters = w.Spec.Filters
	case w.Spec.Filter != nil:
		of.Attributes = w.Spec.Filter.Attributes
	}
	return &v1alpha1.SidestepChannel{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: w.Namespace, Name: (&sequence.Trigger{Name: w.Name}).ChannelName(), OwnerReferences: []metav1.OwnerReference{*kmeta.NewControllerRef(w.Trigger)},
		},
		Spec: v1alpha1.SidestepChannelSpec{Trigger: of, Ordering: ordered, ShortCircuit: mode},
	}, nil
}

// track watches the objects that the Trigger refers to. It returns the object in the dependency annotation, if any.
func (w *trigger) track(ctx context.Context) (depends *corev1.ObjectReference) {
	refs := []ref{refOf(&w.Spec.Subscriber, w.Namespace)}
	if d := w.Spec.Delivery; d != nil {
		refs = append(refs, refOf(d.DeadLetterSink, w.Namespace))
	}
	if says, ok := w.Annotations[eventingv1.DependencyAnnotation]; ok {
		if o, err := eventingv1.GetObjRefFromDependencyAnnotation(says); err == nil {
			depends = &o
			refs = append(refs, ref{o.GroupVersionKind(), types.NamespacedName{Namespace: w.Namespace, Name: o.Name}})
		}
	}
	w.Refs.Track(ctx, client.ObjectKeyFromObject(w.Trigger), refs...)
	return depends
}

func (w *trigger) subscriber(ctx context.Context) error {
	a, err := w.Sinks.Resolve(ctx, &w.Spec.Subscriber, w.Namespace)
	if err != nil {
		w.Status.SubscriberURI, w.Status.SubscriberCACerts, w.Status.SubscriberAudience = nil, nil, nil
		w.Status.MarkSubscriberResolvedFailed("SubscriberUnresolved", "spec.subscriber.%v", err)
		return unresolved(err)
	}
	w.Status.SubscriberURI, w.Status.SubscriberCACerts, w.Status.SubscriberAudience = a.URL, a.CACerts, a.Audience
	w.Status.MarkSubscriberResolvedSucceeded()
	if of := w.Refs.Unwatched(client.ObjectKeyFromObject(w.Trigger)); of != "" {
		w.GetConditionSet().Manage(&w.Status).MarkTrueWithReason(eventingv1.TriggerConditionSubscriberResolved, "NotWatched", "the controller %s", unwatched(of))
	}
	return nil
}

// deadLetterSink resolves the Trigger's dead letter sink. If the Trigger names none, the Broker's sink is used, even if the
// Trigger has its own delivery spec. Knative's own Broker does the same.
func (w *trigger) deadLetterSink(ctx context.Context, b *eventingv1.Broker) error {
	w.Status.DeliveryStatus = eventingduckv1.DeliveryStatus{}
	if d := w.Spec.Delivery; d != nil && d.DeadLetterSink != nil {
		a, err := w.Sinks.Resolve(ctx, d.DeadLetterSink, w.Namespace)
		if err != nil {
			w.Status.MarkDeadLetterSinkResolvedFailed("DeadLetterSinkUnresolved", "spec.delivery.deadLetterSink.%v", err)
			return unresolved(err)
		}
		w.Status.DeliveryStatus = eventingduckv1.NewDeliveryStatusFromAddressable(a)
		w.Status.MarkDeadLetterSinkResolvedSucceeded()
		return nil
	}
	if b.Spec.Delivery == nil || b.Spec.Delivery.DeadLetterSink == nil {
		w.Status.MarkDeadLetterSinkNotConfigured()
		return nil
	}
	if !b.Status.DeliveryStatus.IsSet() {
		w.Status.MarkDeadLetterSinkResolvedFailed("DeadLetterSinkUnresolved", "that of the Broker %s is not resolved", b.Name)
		return errUnresolved // the Trigger is requeued when the Broker changes
	}
	w.Status.DeliveryStatus = b.Status.DeliveryStatus
	w.Status.MarkDeadLetterSinkResolvedSucceeded()
	return nil
}

// identity creates the Trigger's ServiceAccount if OIDC authentication is enabled.
func (w *trigger) identity(ctx context.Context) error {
	if !w.flags.IsOIDCAuthentication() {
		w.Status.Auth = nil // no need to delete an existing ServiceAccount: it is garbage-collected with the Trigger
		w.Status.MarkOIDCIdentityCreatedSucceededWithReason(feature.OIDCAuthentication+" feature disabled", "")
		return nil
	}
	account, err := w.account(ctx, w.Trigger)
	if err != nil {
		w.Status.MarkOIDCIdentityCreatedFailed("NoServiceAccount", "%v", err)
		return err
	}
	w.Status.Auth = account
	w.Status.MarkOIDCIdentityCreatedSucceeded()
	return nil
}

// dependency records in the status whether the source in the Trigger's dependency annotation is ready.
func (w *trigger) dependency(ctx context.Context, of *corev1.ObjectReference) error {
	says, depends := w.Annotations[eventingv1.DependencyAnnotation]
	switch {
	case !depends:
		w.Status.MarkDependencySucceeded()
		return nil
	case of == nil:
		w.Status.MarkDependencyFailed("ReferenceError", "the annotation %s is not a reference to an object: %s", eventingv1.DependencyAnnotation, says)
		return nil
	}
	source, err := w.Sinks.Source(ctx, &duckv1.KReference{APIVersion: of.APIVersion, Kind: of.Kind, Namespace: w.Namespace, Name: of.Name})
	if err != nil {
		w.Status.MarkDependencyFailed("DependencyDoesNotExist", "the source that it depends on: %v", err)
		return unresolved(err)
	}
	if source.Generation != source.Status.ObservedGeneration {
		w.Status.MarkDependencyUnknown("GenerationNotEqual", "%s %s has yet to be reconciled", of.Kind, of.Name)
		return nil
	}
	w.Status.PropagateDependencyStatus(source)
	return nil
}
