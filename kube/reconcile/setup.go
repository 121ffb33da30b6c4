package reconcile

import (
	"cmp"
	"context"
	"maps"

	corev1 "k8s.io/api/core/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	eventingv1alpha1 "knative.dev/eventing/pkg/apis/eventing/v1alpha1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	ctrlreconcile "sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/informers"
	"github.com/sidestep-dev/sidestep/sequence"
)

// workers is the number of concurrent reconciliations. It is high because they mostly wait for the API server or the backend.
// Also, once NATS has many logs, creating a whole batch concurrently takes hardly longer than creating one.
const workers = 256

// NewInformer creates informers for the manager's cache that recover from panics in transforms and handlers.
var NewInformer = informers.New

// SetupWithManager makes the manager run the Reconciler and its Dispatchers.
func (r *Reconciler) SetupWithManager(m ctrl.Manager) error {
	r.Dispatchers = cmp.Or(r.Dispatchers, r.Roll)
	if err := m.Add(r.Dispatchers); err != nil {
		return err
	}
	b := ctrl.NewControllerManagedBy(m).
		Named("sidestepchannel").
		For(&v1alpha1.SidestepChannel{}).
		Owns(&corev1.Service{}).
		Watches(&corev1.ConfigMap{}, handler.EnqueueRequestsFromMapFunc(r.everything), builder.WithPredicates(predicate.Funcs{UpdateFunc: changesData})).
		Watches(&corev1.Secret{}, handler.EnqueueRequestsFromMapFunc(r.everything)).
		Watches(&eventingv1alpha1.EventPolicy{}, handler.EnqueueRequestsFromMapFunc(r.namespace),
			builder.WithPredicates(predicate.ResourceVersionChangedPredicate{})).
		Watches(&eventingv1.Broker{}, handler.EnqueueRequestsFromMapFunc(ofBroker), builder.WithPredicates(predicate.LabelChangedPredicate{})).
		Watches(&v1alpha1.SidestepWorkflow{}, &handler.EnqueueRequestForObject{}, builder.WithPredicates(predicate.LabelChangedPredicate{})).
		Watches(&v1alpha1.SidestepSink{}, handler.EnqueueRequestsFromMapFunc(ofSink), builder.WithPredicates(predicate.LabelChangedPredicate{})).
		WatchesMetadata(&corev1.Namespace{}, handler.EnqueueRequestsFromMapFunc(r.inEndingNamespace)).
		WatchesRawSource(source.Channel(r.Dispatchers.Changed(),
			handler.TypedEnqueueRequestsFromMapFunc(func(_ context.Context, c *v1alpha1.SidestepChannel) []ctrlreconcile.Request {
				return []ctrlreconcile.Request{{NamespacedName: client.ObjectKeyFromObject(c)}}
			}))).
		WithOptions(controller.Options{MaxConcurrentReconciles: workers})
	if r.Changed != nil {
		b = b.WatchesRawSource(source.Channel(r.Changed,
			handler.TypedEnqueueRequestsFromMapFunc(func(ctx context.Context, _ *corev1.ConfigMap) []ctrlreconcile.Request { return r.list(ctx) })))
	}
	if r.Filled != nil {
		b = b.WatchesRawSource(source.Channel(r.Filled,
			handler.TypedEnqueueRequestsFromMapFunc(func(ctx context.Context, n *corev1.Namespace) []ctrlreconcile.Request {
				return r.list(ctx, client.InNamespace(n.Name))
			})))
	}
	c, err := b.Build(r)
	if err != nil {
		return err
	}
	return r.watchSteps(m, c)
}

// changesData reports whether a ConfigMap's Data changed. BinaryData is ignored: it holds the list of consumer groups, which changes with
// every new channel.
func changesData(e event.UpdateEvent) bool {
	return !maps.Equal(e.ObjectOld.(*corev1.ConfigMap).Data, e.ObjectNew.(*corev1.ConfigMap).Data)
}

// ofBroker requeues a Broker's channel when the Broker's labels change, because EventPolicies can select a Broker by label.
func ofBroker(_ context.Context, b client.Object) []ctrlreconcile.Request {
	return []ctrlreconcile.Request{{NamespacedName: client.ObjectKey{Namespace: b.GetNamespace(), Name: (&sequence.Broker{Name: b.GetName()}).ChannelName()}}}
}

// ofSink is ofBroker for a SidestepSink.
func ofSink(_ context.Context, s client.Object) []ctrlreconcile.Request {
	return []ctrlreconcile.Request{{NamespacedName: client.ObjectKey{Namespace: s.GetNamespace(), Name: sequence.SinkChannel(s.GetName())}}}
}

// everything returns every channel, after a change that concerns them all.
func (r *Reconciler) everything(ctx context.Context, _ client.Object) []ctrlreconcile.Request {
	return r.list(ctx)
}

// namespace returns a request for every channel in the namespace of an object.
func (r *Reconciler) namespace(ctx context.Context, o client.Object) []ctrlreconcile.Request {
	return r.list(ctx, client.InNamespace(o.GetNamespace()))
}

func (r *Reconciler) list(ctx context.Context, options ...client.ListOption) []ctrlreconcile.Request {
	var all v1alpha1.SidestepChannelList
	if err := r.Client.List(ctx, &all, append(options, client.UnsafeDisableDeepCopy)...); err != nil {
		ctrl.LoggerFrom(ctx).Error(err, "list channels")
		return nil
	}
	out := make([]ctrlreconcile.Request, len(all.Items))
	for i := range all.Items {
		out[i].NamespacedName = client.ObjectKeyFromObject(&all.Items[i])
	}
	return out
}
