package eventing

import (
	"context"
	"errors"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/eventing/pkg/apis/eventing"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"knative.dev/pkg/apis"
	"knative.dev/pkg/kmeta"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Class is the value of the annotation eventing.knative.dev/broker.class on our Brokers.
const Class = "Sidestep"

func ours(b *eventingv1.Broker) bool { return b.Annotations[eventing.BrokerClassKey] == Class }

// Brokers reconciles Brokers.
type Brokers struct{ Shared }

// Reconcile implements reconcile.Reconciler.
func (r *Brokers) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	stored := new(eventingv1.Broker)
	if err := r.Client.Get(ctx, req.NamespacedName, stored); err != nil {
		r.Refs.Track(ctx, req.NamespacedName)
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if !ours(stored) || !stored.DeletionTimestamp.IsZero() {
		return ctrl.Result{}, nil // no cleanup is needed: Kubernetes garbage-collects a deleted Broker's channel
	}
	b := stored.DeepCopy()
	b.Status.InitializeConditions()
	b.Status.ObservedGeneration = b.Generation
	err := errors.Join(r.deadLetterSink(ctx, b), r.channel(ctx, b))
	if !apierrors.IsConflict(err) && !errors.Is(err, errBehind) { // a stale cache is no refusal
		err = errors.Join(err, r.noteRefusal(ctx, stored, &b.Status.Status, (&sequence.Broker{Name: b.Name}).ChannelName()))
	}
	return r.outcome(ctx, b, errors.Join(err, r.save(ctx, stored, b)))
}

// deadLetterSink resolves the Broker's dead letter sink, which is the default for the Broker's Triggers.
func (r *Brokers) deadLetterSink(ctx context.Context, b *eventingv1.Broker) error {
	d := b.Spec.Delivery
	if d == nil || d.DeadLetterSink == nil {
		r.Refs.Track(ctx, client.ObjectKeyFromObject(b))
		b.Status.MarkDeadLetterSinkNotConfigured()
		return nil
	}
	r.Refs.Track(ctx, client.ObjectKeyFromObject(b), refOf(d.DeadLetterSink, b.Namespace))
	a, err := r.Sinks.Resolve(ctx, d.DeadLetterSink, b.Namespace)
	if err != nil {
		b.Status.MarkDeadLetterSinkResolvedFailed("DeadLetterSinkUnresolved", "spec.delivery.deadLetterSink.%v", err)
		return unresolved(err)
	}
	b.Status.MarkDeadLetterSinkResolvedSucceeded(eventingduckv1.NewDeliveryStatusFromAddressable(a))
	return nil
}

// channel creates or updates the Broker's channel, and copies the channel's status to the Broker.
func (r *Brokers) channel(ctx context.Context, b *eventingv1.Broker) error {
	manage := b.GetConditionSet().Manage(&b.Status)
	mode, badMode := shortCircuit(b)
	window, badWindow := deduplicate(b)
	history, badHistory := brokerHistory(b)
	if err := errors.Join(badMode, badWindow, badHistory); err != nil {
		manage.MarkFalse(eventingv1.BrokerConditionTriggerChannel, "AnnotationRefused", "%v", err)
		return nil // retrying is pointless until the Broker is edited
	}
	c, err := r.ensure(ctx, b, &v1alpha1.SidestepChannel{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: b.Namespace, Name: (&sequence.Broker{Name: b.Name}).ChannelName(), OwnerReferences: []metav1.OwnerReference{*kmeta.NewControllerRef(b)},
		},
		Spec: v1alpha1.SidestepChannelSpec{Broker: &v1alpha1.BrokerOfChannel{Name: b.Name, UID: b.UID}, ShortCircuit: mode, Deduplicate: window, History: history},
	})
	if err != nil {
		manage.MarkFalse(eventingv1.BrokerConditionTriggerChannel, reasonOf(err), "%v", err)
		return err
	}
	is := c.Conditions()
	for _, f := range []struct{ condition, of apis.ConditionType }{
		{eventingv1.BrokerConditionTriggerChannel, v1alpha1.ConditionBackendReady},
		{eventingv1.BrokerConditionIngress, v1alpha1.ConditionDispatchersReady},
		{eventingv1.BrokerConditionAddressable, v1alpha1.ConditionAddressable},
		{eventingv1.BrokerConditionEventPoliciesReady, v1alpha1.ConditionEventPoliciesReady},
	} {
		follow(manage, f.condition, is.GetCondition(f.of))
	}
	// Knative expects a condition for the Broker's filter service, which we do not have. Report the channel's only subscription instead. It
	// does a similar job: it distributes the events that match several Triggers.
	follow(manage, eventingv1.BrokerConditionFilter, subscribed(c))
	followWarnings(manage, is, v1alpha1.ConditionCircleFree, v1alpha1.ConditionRunsOnce, v1alpha1.ConditionRestored, v1alpha1.ConditionWithinQuota)
	b.Status.AddressStatus = *c.Status.AddressStatus.DeepCopy()
	b.Status.AppliedEventPoliciesStatus = *c.Status.AppliedEventPoliciesStatus.DeepCopy()
	return nil
}

// follow copies the status, reason and message of another condition to the condition t.
func follow(manage apis.ConditionManager, t apis.ConditionType, of *apis.Condition) {
	switch {
	case of == nil:
		manage.MarkUnknown(t, "ChannelIsNew", "its channel is being made")
	case of.IsTrue() && of.Reason == "":
		manage.MarkTrue(t)
	case of.IsTrue():
		manage.MarkTrueWithReason(t, of.Reason, "%s", of.Message)
	case of.IsFalse():
		manage.MarkFalse(t, of.Reason, "%s", of.Message)
	default:
		manage.MarkUnknown(t, of.Reason, "%s", of.Message)
	}
}

// followWarnings copies a channel's warning conditions, which exist only while something is wrong.
func followWarnings(manage, channel apis.ConditionManager, types ...apis.ConditionType) {
	for _, t := range types {
		if warning := channel.GetCondition(t); warning != nil {
			follow(manage, t, warning)
		} else {
			_ = manage.ClearCondition(t) // cannot fail, as Ready does not depend on warnings
		}
	}
}
