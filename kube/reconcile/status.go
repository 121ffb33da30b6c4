package reconcile

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	toolscache "k8s.io/client-go/tools/cache"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	eventingv1alpha1 "knative.dev/eventing/pkg/apis/eventing/v1alpha1"
	"knative.dev/eventing/pkg/auth"
	policylisters "knative.dev/eventing/pkg/client/listers/eventing/v1alpha1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
	"github.com/sidestep-dev/sidestep/kube/sink"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

const (
	normal  = corev1.EventTypeNormal
	warning = corev1.EventTypeWarning
)

func (w *work) event(kind, reason, format string, args ...any) {
	w.Events.Eventf(w.c, nil, kind, reason, "Reconcile", format, args...)
}

// reasonOf returns a condition's reason for an error of the backend.
func reasonOf(err error) string {
	switch {
	case errors.Is(err, errOlderRelease):
		return "OlderDispatcher"
	case errors.Is(err, backend.ErrFull):
		return "BackendFull"
	case errors.Is(err, backend.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		return "BackendUnavailable"
	}
	return "BackendFailed"
}

func oldest(a *metav1.Time, b time.Time) *metav1.Time {
	if b.IsZero() || a != nil && a.Time.Before(b) {
		return a
	}
	t := metav1.NewTime(b.Truncate(time.Second))
	return &t
}

// onlySender names where the events of a channel without an address come from. It returns "" for a channel that needs an address.
func (w *work) onlySender() string {
	switch {
	case w.c.Spec.Trigger != nil:
		return "the Broker"
	case w.c.Spec.Stream.IsSource():
		return "the source"
	}
	return ""
}

// reach ensures that the Service behind the channel's host name exists.
func (w *work) reach(ctx context.Context) error {
	if from := w.onlySender(); from != "" {
		w.c.Conditions().MarkTrueWithReason(v1alpha1.ConditionChannelServiceReady, "NotNeeded", "events come from %s alone", from)
		return nil
	}
	err := w.ensureService(ctx)
	if errors.As(err, new(addressTakenError)) {
		w.c.Status.Address, w.c.Status.Addresses = nil, nil
		w.c.Conditions().MarkFalse(v1alpha1.ConditionChannelServiceReady, reasonAddressTaken, "%v", err)
		w.soon(takenPoll)
		return nil
	}
	if err != nil {
		w.c.Conditions().MarkFalse(v1alpha1.ConditionChannelServiceReady, "ServiceFailed", "%v", err)
		return err
	}
	w.reachable = true
	w.c.Conditions().MarkTrue(v1alpha1.ConditionChannelServiceReady)
	return nil
}

func (w *work) ensureService(ctx context.Context) error {
	want, got := service(w.c, w.Dispatcher), new(corev1.Service)
	err := w.Client.Get(ctx, client.ObjectKeyFromObject(want), got)
	if apierrors.IsNotFound(err) {
		err = w.Client.Create(ctx, want)
		if !apierrors.IsAlreadyExists(err) {
			return err
		}
		err = w.Direct.Get(ctx, client.ObjectKeyFromObject(want), got) // the Service exists but is not cached, so read it directly
	}
	if err != nil {
		return err
	}
	if !metav1.IsControlledBy(got, w.c) {
		return w.foreignService(ctx, got)
	}
	if got.Spec.Type == want.Spec.Type && got.Spec.ExternalName == want.Spec.ExternalName {
		return nil
	}
	got = got.DeepCopy()
	got.Spec = want.Spec
	return w.Client.Update(ctx, got)
}

// deadLetterSink resolves spec.delivery.deadLetterSink.
func (w *work) deadLetterSink(ctx context.Context) error {
	manage := w.c.Conditions()
	d := w.c.Spec.Delivery
	if d == nil || d.DeadLetterSink == nil {
		w.c.Status.DeliveryStatus = eventingduckv1.DeliveryStatus{}
		manage.MarkTrueWithReason(v1alpha1.ConditionDeadLetterSinkResolved, "DeadLetterSinkNotConfigured", "there is none")
		return nil
	}
	a, err := sink.Resolver{Reader: w.Direct, Domain: w.ClusterDomain}.Resolve(ctx, d.DeadLetterSink, w.c.Namespace)
	if err != nil {
		w.c.Status.DeliveryStatus = eventingduckv1.DeliveryStatus{}
		manage.MarkFalse(v1alpha1.ConditionDeadLetterSinkResolved, "DeadLetterSinkUnresolved", "spec.delivery.deadLetterSink.%v", err)
		return fmt.Errorf("resolve spec.delivery.deadLetterSink.%w", err)
	}
	w.c.Status.DeliveryStatus = eventingduckv1.NewDeliveryStatusFromAddressable(a)
	manage.MarkTrue(v1alpha1.ConditionDeadLetterSinkResolved)
	w.soon(sinkPoll)
	return nil
}

// policies finds the EventPolicies that apply.
func (w *work) policies(ctx context.Context) error {
	var list eventingv1alpha1.EventPolicyList
	if err := w.Client.List(ctx, &list, client.InNamespace(w.c.Namespace)); err != nil {
		w.c.Status.MarkEventPoliciesFailed("EventPoliciesGetFailed", "list EventPolicies: %v", err)
		return fmt.Errorf("list EventPolicies: %w", err)
	}
	// Knative's code decides which policies apply. It needs a lister, so build one from the list.
	index := toolscache.NewIndexer(toolscache.MetaNamespaceKeyFunc,
		toolscache.Indexers{toolscache.NamespaceIndex: toolscache.MetaNamespaceIndexFunc})
	kind, meta := w.c.Recipient()
	for i := range list.Items {
		for _, to := range list.Items[i].Spec.To {
			if s := to.Selector; s != nil && s.TypeMeta == nil { // fill in a nil TypeMeta, or Knative's code would panic
				s.TypeMeta = &metav1.TypeMeta{APIVersion: kind.GroupVersion().String(), Kind: kind.Kind}
			}
		}
		if err := index.Add(&list.Items[i]); err != nil {
			return fmt.Errorf("index EventPolicies: %w", err)
		}
	}
	var owner client.Object // the channel's Broker, workflow or sink, whose labels a policy may select
	if w.c.Spec.Broker != nil {
		owner = new(eventingv1.Broker)
	} else if w.c.Spec.Workflow != nil {
		owner = new(v1alpha1.SidestepWorkflow)
	} else if kind.Kind == v1alpha1.SinkKind {
		owner = new(v1alpha1.SidestepSink)
	}
	if owner != nil {
		if err := w.Client.Get(ctx, client.ObjectKey{Namespace: meta.Namespace, Name: meta.Name}, owner); client.IgnoreNotFound(err) != nil {
			w.c.Status.MarkEventPoliciesFailed(kind.Kind+"GetFailed", "read the %s: %v", kind.Kind, err)
			return fmt.Errorf("read the %s: %w", kind.Kind, err)
		}
		meta.Labels = owner.GetLabels()
	}
	return auth.UpdateStatusWithEventPolicies(w.settings.Features, &w.c.Status.AppliedEventPoliciesStatus, &w.c.Status,
		policylisters.NewEventPolicyLister(index), kind, meta)
}

// want returns the state that dispatchers must reach before the channel is ready.
func (w *work) want() dispatcherpoll.Want {
	out := dispatcherpoll.Want{UID: w.c.UID, Subscriptions: map[types.UID]int64{}}
	for i := range w.c.Status.Positions {
		p := &w.c.Status.Positions[i]
		switch p.State {
		case v1alpha1.Active:
			// Take the generation from the spec, because the copy in p.Subscriber is not updated until an edit of the Sequence is complete.
			out.Subscriptions[types.UID(p.GroupName())] = watch.Current(w.c, p).Generation
		case v1alpha1.Moving, v1alpha1.Leaving:
			out.Without = append(out.Without, types.UID(p.GroupName()))
		case v1alpha1.Pending, v1alpha1.Draining, v1alpha1.Held:
		}
	}
	out.Shared = w.c.Status.EarlyDeletion == v1alpha1.EarlyEnding
	w.wantPlace(&out)
	return out
}

// attend polls the dispatchers if needed, and records the readiness of the address and the subscriptions in the status.
func (w *work) attend(ctx context.Context) {
	manage, status := w.c.Conditions(), &w.c.Status
	was := make(map[types.UID]eventingduckv1.SubscriberStatus, len(status.Subscribers))
	for _, s := range status.Subscribers {
		was[s.UID] = s
	}
	if status.Backend == "" {
		manage.MarkUnknown(v1alpha1.ConditionDispatchersReady, "LogMissing", "dispatchers learn of the channel when it has a log")
		manage.MarkUnknown(v1alpha1.ConditionAddressable, "LogMissing", "the address is published when there is a log")
		w.subscribers(was, nil)
		return
	}
	known := manage.GetCondition(v1alpha1.ConditionDispatchersReady).IsTrue() && (status.Address != nil || !w.reachable)
	if known && w.Dispatchers.None(ctx) {
		known = false // not ready until a new dispatcher starts and replies
	}
	var f *dispatcherpoll.Finding
	if !known || w.waits(was) {
		f = w.Dispatchers.Await(w.key(), w.want())
		if f == nil && !known {
			manage.MarkUnknown(v1alpha1.ConditionDispatchersReady, "Asking", "dispatchers are being asked whether they know the channel")
		}
	}
	switch {
	case known || f == nil:
	case f.Replicas == 0:
		manage.MarkFalse(v1alpha1.ConditionDispatchersReady, "NoDispatcher", "no dispatcher is running; see the Deployment sidestep-dispatcher")
	case f.Unknown != "" && f.Early: // report nothing yet: the dispatchers have had little time to learn of the channel
	case f.Unknown != "":
		manage.MarkFalse(v1alpha1.ConditionDispatchersReady, "NotYetKnown", "%s", f.Unknown)
	default:
		manage.MarkTrue(v1alpha1.ConditionDispatchersReady)
		known = true
	}
	w.address(ctx, known)
	w.subscribers(was, f)
	if known && !w.waits(nil) {
		w.Dispatchers.Done(w.key())
		only := alone(status.Positions) && !w.hasUnowned(w.settings.Stock.Get().All)
		if only && !channellog.IsHeld(w.c) && len(status.Subscribers) == 1 && status.Subscribers[0].Ready == corev1.ConditionTrue {
			status.EarlyDeletion = v1alpha1.EarlyAllowed
		}
	}
}

// waits reports whether the channel is waiting for the dispatchers, for example to pick up a new subscription or drop a removed one. The
// argument has the subscribers' statuses to judge by. If it is nil, status.subscribers is used.
func (w *work) waits(was map[types.UID]eventingduckv1.SubscriberStatus) bool {
	if was == nil {
		was = make(map[types.UID]eventingduckv1.SubscriberStatus)
		for _, s := range w.c.Status.Subscribers {
			was[s.UID] = s
		}
	}
	for i := range w.c.Status.Positions {
		p := &w.c.Status.Positions[i]
		s := was[p.Subscriber.UID]
		if isGoing(*p) || watch.CheckSubscriber(w.c, &p.Subscriber) == nil &&
			p.State == v1alpha1.Active && (s.Ready != corev1.ConditionTrue || s.ObservedGeneration != p.Subscriber.Generation) {
			return true
		}
	}
	return w.moves() || w.c.Status.EarlyDeletion == v1alpha1.EarlyEnding
}

func (w *work) address(ctx context.Context, known bool) {
	manage, status := w.c.Conditions(), &w.c.Status
	if from := w.onlySender(); from != "" {
		manage.MarkTrueWithReason(v1alpha1.ConditionAddressable, "NotNeeded", "events come from %s alone", from)
		return
	}
	if !w.reachable && status.Address == nil { // Knative moves a Broker's Subscriptions to any channel that has an address
		why := manage.GetCondition(v1alpha1.ConditionChannelServiceReady)
		manage.MarkFalse(v1alpha1.ConditionAddressable, why.GetReason(), "%s", why.GetMessage())
		return
	}
	if !known {
		if status.Address == nil {
			manage.MarkUnknown(v1alpha1.ConditionAddressable, "DispatchersNotReady", "the address is published when every dispatcher knows the channel")
		}
		return
	}
	var certs *string
	if w.settings.Features.IsPermissiveTransportEncryption() || w.settings.Features.IsStrictTransportEncryption() {
		var err error
		if certs, err = w.CACerts(ctx); err != nil {
			manage.MarkFalse(v1alpha1.ConditionAddressable, "NoCertificate", "%v", err)
			return
		}
	}
	a, all := addresses(w.c, w.settings.Features, w.Dispatcher, w.ClusterDomain, certs)
	if status.Address == nil || !equality.Semantic.DeepEqual(*status.Address, a) {
		status.Address = &a
	}
	status.Addresses = all
	manage.MarkTrue(v1alpha1.ConditionAddressable)
}

// subscribers updates status.subscribers from f, the result of polling the dispatchers. If there is no result yet (nil), ready subscribers
// stay ready.
func (w *work) subscribers(was map[types.UID]eventingduckv1.SubscriberStatus, f *dispatcherpoll.Finding) {
	at := make(map[types.UID]*v1alpha1.Position, len(w.c.Status.Positions))
	for i := range w.c.Status.Positions {
		p := &w.c.Status.Positions[i]
		at[p.Subscriber.UID] = p
	}
	var out []eventingduckv1.SubscriberStatus
	consumers := w.c.Spec.Consumers()
	for i := range consumers {
		spec := &consumers[i]
		out = append(out, subscriberStatus(w.c, spec, at[spec.UID], was[spec.UID], f))
	}
	if w.c.Spec.Broker != nil || w.c.Spec.Trigger != nil {
		for _, s := range w.c.Spec.Subscribers {
			out = append(out, eventingduckv1.SubscriberStatus{
				UID: s.UID, ObservedGeneration: s.Generation, Ready: corev1.ConditionFalse,
				Message: "this is the channel of a Broker or a Trigger, and takes no Subscriptions: make a Trigger instead",
			})
		}
	}
	w.c.Status.Subscribers = out
}

// subscriberStatus returns the status of one subscription.
func subscriberStatus(
	c *v1alpha1.SidestepChannel, spec *eventingduckv1.SubscriberSpec, p *v1alpha1.Position,
	was eventingduckv1.SubscriberStatus, f *dispatcherpoll.Finding,
) eventingduckv1.SubscriberStatus {
	s := eventingduckv1.SubscriberStatus{UID: spec.UID, ObservedGeneration: spec.Generation, Ready: corev1.ConditionUnknown, Auth: spec.Auth}
	bad := watch.CheckSubscriber(c, spec)
	switch {
	case bad != nil:
		s.Ready, s.Message = corev1.ConditionFalse, bad.Error()
	case p != nil && p.State == v1alpha1.Pending && f != nil && f.Alone != "":
		s.Message = f.Alone
	case p == nil || p.State != v1alpha1.Active:
		s.Message = "its position in the log is being made"
	case was.Ready == corev1.ConditionTrue && was.ObservedGeneration == spec.Generation:
		s.Ready = corev1.ConditionTrue
	case f == nil, f.Early && f.Missing[types.UID(p.GroupName())] != "":
		s.Message = "dispatchers are being asked whether they know it"
	case f.Replicas == 0:
		s.Message = "no dispatcher is running"
	case f.Missing[types.UID(p.GroupName())] != "":
		s.Message = f.Missing[types.UID(p.GroupName())]
	default:
		s.Ready = corev1.ConditionTrue
	}
	return s
}
