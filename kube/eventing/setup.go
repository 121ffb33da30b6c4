package eventing

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	toolscache "k8s.io/client-go/tools/cache"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"knative.dev/eventing/pkg/apis/feature"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	ctrlreconcile "sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
	"github.com/sidestep-dev/sidestep/kube/internal/informers"
	"github.com/sidestep-dev/sidestep/kube/sink"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence"
)

// workers is the number of concurrent reconciliations per kind. They mostly wait for the API server.
const workers = 8

// Add registers the controllers for Sidestep's Brokers, Triggers and workflows with m. direct is an uncached reader, domain is
// the cluster's DNS suffix, and features returns Knative's feature flags.
func Add(m ctrl.Manager, direct client.Reader, domain string, features func(context.Context) (feature.Flags, error)) error {
	return AddWith(m, direct, domain, features, Options{})
}

// Options holds the optional settings of AddWith.
type Options struct {
	// Upgraded returns an error unless all dispatchers support webhooks and schedule.after. If nil, support is assumed.
	Upgraded func(context.Context) error
	// TaskLabels returns an error unless all dispatchers support labels on a workflow's tasks, and so durations such as 1d. If nil,
	// support is assumed.
	TaskLabels func(context.Context) error
	// Grants maps each of a workflow's Secrets to instructions for granting access, or to "" if access is already granted.
	// Secrets whose state is unknown are omitted. If Grants is nil, all Secrets count as granted.
	Grants func(ctx context.Context, workflow client.ObjectKey, names []string) map[string]string
	// Dispatchers, from reconcile.NewDispatchers, reports on sources and sinks. If it is nil, these kinds are not reconciled.
	Dispatchers *dispatcherpoll.Dispatchers
}

// AddWith is Add with Options.
func AddWith(m ctrl.Manager, direct client.Reader, domain string, features func(context.Context) (feature.Flags, error), o Options) error {
	// Watch referenced objects, such as subscribers, in a separate cache, because the manager's cache has only Sidestep's objects.
	var refs []*Refs
	named, err := cache.New(m.GetConfig(), cache.Options{
		Scheme: m.GetScheme(), DefaultTransform: keepVersion, NewInformer: informers.New,
		DefaultWatchErrorHandler: func(ctx context.Context, r *toolscache.Reflector, err error) {
			watchFailed(ctx, r, err, refs, m.GetLogger())
		},
	})
	if err != nil {
		return err
	}
	shared := func() Shared {
		is := NewRefs(named)
		is.mapper = m.GetRESTMapper()
		refs = append(refs, is)
		return Shared{
			Client: m.GetClient(), Direct: direct, Features: features, Refs: is, Events: m.GetEventRecorder("sidestep"),
			Sinks: sink.Resolver{Reader: direct, Domain: domain},
		}
	}
	brokers, triggers, flows := &Brokers{shared()}, &Triggers{shared()}, &workflows{shared(), o}
	if o.Dispatchers != nil {
		sources := &streams{shared(), new(v1alpha1.SidestepSource), sequence.SourceChannel, o.Dispatchers}
		sinks := &streams{shared(), new(v1alpha1.SidestepSink), sequence.SinkChannel, o.Dispatchers}
		err = errors.Join(sources.setup(m, "source"), sinks.setup(m, "sink"))
	}
	return errors.Join(err, m.Add(named), m.Add(brokers.Refs), m.Add(triggers.Refs), m.Add(flows.Refs),
		brokers.SetupWithManager(m), triggers.SetupWithManager(m), flows.begin(m, "workflow", &v1alpha1.SidestepWorkflow{}, flows.all).Complete(flows))
}

// watchFailed handles an informer's watch error. A missing permission is logged once, not on every retry.
func watchFailed(ctx context.Context, r *toolscache.Reflector, err error, refs []*Refs, log logr.Logger) {
	var status apierrors.APIStatus
	if !apierrors.IsForbidden(err) || !errors.As(err, &status) || status.Status().Details == nil {
		toolscache.DefaultWatchErrorHandler(ctx, r, err)
		return
	}
	resource := schema.GroupResource{Group: status.Status().Details.Group, Resource: status.Status().Details.Kind}
	news := false
	for _, r := range refs {
		news = r.refuse(resource) || news
	}
	if news {
		log.Info(unwatched(resource.String()))
	}
}

// unwatched returns the log message for a resource that we have no right to watch.
func unwatched(resource string) string {
	return fmt.Sprintf("may not watch %s, and looks at those that are named every %v instead; "+
		"a ClusterRole with the label duck.knative.dev/addressable=true and the verbs get, list and watch for %[1]s allows it", resource, resolveInterval)
}

// SetupWithManager registers the Broker controller with m.
func (r *Brokers) SetupWithManager(m ctrl.Manager) error {
	return r.begin(m, "broker", &eventingv1.Broker{}, r.all).Complete(r)
}

// SetupWithManager registers the Trigger controller with m.
func (r *Triggers) SetupWithManager(m ctrl.Manager) error {
	return r.begin(m, "trigger", &eventingv1.Trigger{}, func(ctx context.Context) []ctrlreconcile.Request { return r.of(ctx, nil) }).
		Watches(&eventingv1.Broker{}, handler.EnqueueRequestsFromMapFunc(r.of)).
		Complete(r)
}

// setup registers the controller with m. A change of the feature flags requeues nothing, because sources and sinks are polled anyway.
func (r *streams) setup(m ctrl.Manager, name string) error {
	return errors.Join(m.Add(r.Refs), r.begin(m, name, r.kind, func(context.Context) []ctrlreconcile.Request { return nil }).Complete(r))
}

// begin returns a controller builder for a kind whose objects own channels. The callback lists all objects of that kind, which are
// requeued when Knative's feature flags change.
func (r *Shared) begin(
	m ctrl.Manager, name string, kind client.Object, all func(context.Context) []ctrlreconcile.Request,
) *ctrl.Builder {
	return ctrl.NewControllerManagedBy(m).
		Named(name).
		For(kind).
		Owns(&v1alpha1.SidestepChannel{}).
		Watches(&corev1.ConfigMap{}, handler.EnqueueRequestsFromMapFunc(func(ctx context.Context, o client.Object) []ctrlreconcile.Request {
			if o.GetName() != watch.FeaturesName {
				return nil
			}
			return all(ctx)
		})).
		WatchesRawSource(source.Channel(r.Refs.changed,
			handler.TypedEnqueueRequestsFromMapFunc(func(_ context.Context, o *metav1.PartialObjectMetadata) []ctrlreconcile.Request {
				return []ctrlreconcile.Request{{NamespacedName: client.ObjectKeyFromObject(o)}}
			}))).
		WithOptions(controller.Options{MaxConcurrentReconciles: workers})
}

// all returns a reconcile request for every Broker.
func (r *Brokers) all(ctx context.Context) (requests []ctrlreconcile.Request) {
	var list eventingv1.BrokerList
	if err := r.Client.List(ctx, &list, client.UnsafeDisableDeepCopy); err != nil {
		ctrl.LoggerFrom(ctx).Error(err, "list Brokers")
	}
	for i := range list.Items {
		requests = append(requests, ctrlreconcile.Request{NamespacedName: client.ObjectKeyFromObject(&list.Items[i])})
	}
	return requests
}

// all returns a reconcile request for every workflow.
func (r *workflows) all(ctx context.Context) (requests []ctrlreconcile.Request) {
	var list v1alpha1.SidestepWorkflowList
	if err := r.Client.List(ctx, &list, client.UnsafeDisableDeepCopy); err != nil {
		ctrl.LoggerFrom(ctx).Error(err, "list SidestepWorkflows")
	}
	for i := range list.Items {
		requests = append(requests, ctrlreconcile.Request{NamespacedName: client.ObjectKeyFromObject(&list.Items[i])})
	}
	return requests
}

// of returns requests for the Triggers of a Broker, or for all Triggers if broker is nil.
func (r *Triggers) of(ctx context.Context, broker client.Object) (requests []ctrlreconcile.Request) {
	flags, err := r.Features(ctx)
	if err != nil {
		ctrl.LoggerFrom(ctx).Error(err, "read features")
	}
	var list eventingv1.TriggerList
	if err := r.Client.List(ctx, &list, client.UnsafeDisableDeepCopy); err != nil {
		ctrl.LoggerFrom(ctx).Error(err, "list Triggers")
	}
	for i := range list.Items {
		if t := &list.Items[i]; broker == nil || brokerOf(t, flags) == client.ObjectKeyFromObject(broker) {
			requests = append(requests, ctrlreconcile.Request{NamespacedName: client.ObjectKeyFromObject(t)})
		}
	}
	return requests
}
