package eventing

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/events"
	"knative.dev/eventing/pkg/apis/feature"
	"knative.dev/eventing/pkg/auth"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"knative.dev/pkg/kmeta"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/sink"
)

const (
	// retryDelay is the pause before retrying work that another object blocks.
	retryDelay = time.Second
	// resolveInterval is how often an unresolved reference is retried if no watch reports a change.
	resolveInterval = 30 * time.Second
)

// Shared holds the dependencies of all reconcilers. Its fields must not change once they run.
type Shared struct {
	// Client reads from a cache; Direct reads from the API server.
	Client client.Client
	Direct client.Reader
	// Features returns Knative's feature flags.
	Features func(ctx context.Context) (feature.Flags, error)
	Sinks    sink.Resolver
	// Refs requeues an object when an object that it refers to changes.
	Refs   *Refs
	Events events.EventRecorder
}

var (
	errBehind   = errors.New("what is known of the channel is old")
	errDraining = errors.New("a former channel of this name is still being drained")
	errTaken    = errors.New("there is a SidestepChannel of this name that belongs to somebody else")
	// errUnresolved means that a referenced object is missing or has no address. A status condition gives the details.
	errUnresolved = errors.New("a name leads nowhere")
)

// unresolved converts the error of a failed reference lookup to errUnresolved. Failures of the API server are returned unchanged.
func unresolved(err error) error {
	switch apierrors.ReasonForError(err) {
	case metav1.StatusReasonNotFound, metav1.StatusReasonForbidden, metav1.StatusReasonUnknown:
		return errUnresolved
	}
	return err
}

// reasonOf maps an error from Shared.ensure to a condition reason.
func reasonOf(err error) string {
	switch {
	case errors.Is(err, errDraining):
		return "FormerChannelDraining"
	case errors.Is(err, errTaken):
		return "NameTaken"
	}
	return "ChannelFailed"
}

// ensure creates the desired channel, or updates the existing channel to match. It returns the resulting channel.
func (r *Shared) ensure(ctx context.Context, owner client.Object, want *v1alpha1.SidestepChannel) (*v1alpha1.SidestepChannel, error) {
	is := new(v1alpha1.SidestepChannel)
	err := r.Client.Get(ctx, client.ObjectKeyFromObject(want), is)
	switch {
	case apierrors.IsNotFound(err):
		if t := want.Spec.Trigger; t != nil {
			t.Subscriber.Generation = 1
		} else if w := want.Spec.Workflow; w != nil {
			w.Subscriber.Generation = 1
		}
		if err = r.Client.Create(ctx, want); apierrors.IsAlreadyExists(err) {
			return nil, errBehind
		}
		if err != nil {
			return nil, fmt.Errorf("make its channel: %w", err)
		}
		return want, nil
	case err != nil:
		return nil, fmt.Errorf("read its channel: %w", err)
	case !is.DeletionTimestamp.IsZero():
		return nil, fmt.Errorf("SidestepChannel %s/%s: %w", is.Namespace, is.Name, errDraining)
	case !metav1.IsControlledBy(is, owner):
		return nil, fmt.Errorf("SidestepChannel %s/%s: %w: delete it, or take another name", is.Namespace, is.Name, errTaken)
	}
	if t := want.Spec.Trigger; t != nil && t.Join != nil && is.Spec.Ordering == v1alpha1.PerKey {
		return nil, fmt.Errorf("its channel keeps the order of keys, which a join does not; to have it drained and made anew: kubectl -n %s delete sidestepchannel %s",
			is.Namespace, is.Name)
	}
	if t := want.Spec.Trigger; t != nil && is.Spec.Trigger != nil {
		t.Subscriber.Generation = is.Spec.Trigger.Subscriber.Generation
		if !equality.Semantic.DeepEqual(is.Spec.Trigger, t) {
			t.Subscriber.Generation++ // a new generation keeps the Trigger unready until the dispatchers apply the change
		}
	}
	next := is.DeepCopy()
	next.Spec.Broker, next.Spec.Trigger, next.Spec.ShortCircuit = want.Spec.Broker, want.Spec.Trigger, want.Spec.ShortCircuit
	next.Spec.Deduplicate, next.Spec.History = want.Spec.Deduplicate, want.Spec.History
	next.Spec.Stream = editedStream(is.Spec.Stream, want.Spec.Stream)
	if want.Spec.Workflow != nil {
		next.Spec = editedWorkflow(&is.Spec, &want.Spec)
	}
	if want.Spec.Ordering != is.Spec.Ordering && want.Spec.Ordering != "" {
		r.Events.Eventf(owner, is, corev1.EventTypeWarning, "OrderingIsFixed", "Reconcile",
			"The ordering is %s, and stays so while its channel exists; that is drained and then made anew: kubectl -n %s delete sidestepchannel %s",
			is.Spec.Ordering, is.Namespace, is.Name)
	}
	if equality.Semantic.DeepEqual(is.Spec, next.Spec) {
		return is, nil
	}
	if err := r.Client.Patch(ctx, next, client.MergeFromWithOptions(is, client.MergeFromWithOptimisticLock{})); err != nil {
		return nil, fmt.Errorf("change its channel: %w", err)
	}
	return next, nil
}

// account ensures that the ServiceAccount for an object's OIDC tokens exists.
func (r *Shared) account(ctx context.Context, of kmeta.OwnerRefable) (*duckv1.AuthStatus, error) {
	owner := of.GetObjectMeta()
	want := auth.GetOIDCServiceAccountForResource(of.GetGroupVersionKind(),
		metav1.ObjectMeta{Namespace: owner.GetNamespace(), Name: owner.GetName(), UID: owner.GetUID()})
	is := new(corev1.ServiceAccount)
	err := r.Direct.Get(ctx, client.ObjectKeyFromObject(want), is)
	if apierrors.IsNotFound(err) {
		is = want
		err = r.Client.Create(ctx, is)
	}
	if err == nil && !metav1.IsControlledBy(is, owner) {
		err = errors.New("there is one that belongs to somebody else")
	}
	if err != nil {
		return nil, fmt.Errorf("make ServiceAccount %s: %w", want.Name, err)
	}
	return &duckv1.AuthStatus{ServiceAccountName: &want.Name}, nil
}

// save writes an object's status to the API server, if it has changed.
func (r *Shared) save(ctx context.Context, was, is client.Object) error {
	if equality.Semantic.DeepEqual(was, is) {
		return nil
	}
	if err := r.Client.Status().Patch(ctx, is, client.MergeFromWithOptions(was, client.MergeFromWithOptimisticLock{})); err != nil {
		return fmt.Errorf("write status: %w", err)
	}
	return nil
}

// subscribed returns a condition that is True if every dispatcher delivers to the current generation of c's subscription. The
// channel of a Broker, Trigger, workflow, source or sink has exactly one subscription.
func subscribed(c *v1alpha1.SidestepChannel) *apis.Condition {
	unknown := &apis.Condition{Status: corev1.ConditionUnknown, Reason: "NotYetKnown", Message: "its channel is being made"}
	for _, t := range []apis.ConditionType{v1alpha1.ConditionBackendReady, v1alpha1.ConditionDispatchersReady} {
		if is := c.Conditions().GetCondition(t); is != nil && !is.IsTrue() && is.Reason != "" {
			return is
		}
	}
	want := c.Spec.Consumers()[0]
	for _, s := range c.Status.Subscribers {
		switch {
		case s.UID != want.UID || s.ObservedGeneration != want.Generation:
		case s.Ready == corev1.ConditionTrue:
			return &apis.Condition{Status: corev1.ConditionTrue}
		case s.Ready == corev1.ConditionFalse:
			return &apis.Condition{Status: corev1.ConditionFalse, Reason: "NotUsable", Message: s.Message}
		default:
			unknown.Message = s.Message
		}
	}
	return unknown
}

// outcome converts err to a reconcile result. It falls back to polling, every resolveInterval, if the object refers to a kind that we may
// not watch.
func (r *Shared) outcome(ctx context.Context, who client.Object, err error) (ctrl.Result, error) {
	result, err := outcome(ctx, err)
	if err == nil && result.RequeueAfter == 0 && r.Refs.Unwatched(client.ObjectKeyFromObject(who)) != "" {
		result.RequeueAfter = resolveInterval
	}
	return result, err
}

// outcome converts err to a reconcile result. Expected errors, such as conflicts, become a delayed requeue and not a failure.
func outcome(ctx context.Context, err error) (ctrl.Result, error) {
	switch {
	case err == nil:
		return ctrl.Result{}, nil
	case apierrors.IsConflict(err) || errors.Is(err, errBehind):
		log.FromContext(ctx).V(1).Info("the object has changed meanwhile", "error", err.Error())
		return ctrl.Result{RequeueAfter: retryDelay / 50}, nil
	case errors.Is(err, errUnresolved):
		return ctrl.Result{RequeueAfter: resolveInterval}, nil
	case errors.Is(err, errDraining), errors.Is(err, errAwaitsUpgrade), apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
		return ctrl.Result{RequeueAfter: retryDelay}, nil
	}
	return ctrl.Result{}, err
}
