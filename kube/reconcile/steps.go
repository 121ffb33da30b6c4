package reconcile

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	toolscache "k8s.io/client-go/tools/cache"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/log"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	ctrlreconcile "sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/internal/informers"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence"
)

// stepPoll is the pause before a step's object is read again after a failure.
const stepPoll = time.Second

// steps copies the annotations of each subscriber's object, such as a Service, into status.positions, and reports whether any changed.
// Dispatchers need the copy because they have no permission to read those objects. If a read fails, an existing subscription keeps its old
// copy. A new subscription must not get events without its settings, so steps returns the error.
func (w *work) steps(ctx context.Context) (changed bool, _ error) {
	for i := range w.c.Status.Positions {
		p := &w.c.Status.Positions[i]
		if w.c.Spec.Broker != nil || w.c.Spec.Workflow != nil || w.c.Spec.Stream != nil || p.State != v1alpha1.Pending && !p.Delivered() {
			continue
		}
		switch step, err := w.step(ctx, p); {
		case err == nil:
			changed = changed || !equality.Semantic.DeepEqual(p.Step, step)
			p.Step = step
		case p.State == v1alpha1.Pending:
			return changed, fmt.Errorf("read the annotations of step %s: %w", channellog.NameOf(&p.Subscriber), err)
		default:
			log.FromContext(ctx).Info("the annotations of a step stay as they were", "subscription", channellog.NameOf(&p.Subscriber), "error", err.Error())
			w.soon(stepPoll)
		}
	}
	return changed, nil
}

// step finds the object that p's subscriber refers to and reads its annotations. The result is the new value for p.Step.
func (w *work) step(ctx context.Context, p *v1alpha1.Position) (*v1alpha1.Step, error) {
	s, step := watch.Current(w.c, p), p.Step.DeepCopy()
	if step == nil || step.Generation != s.Generation || step.Ref != nil && step.URL != s.SubscriberURI.String() {
		ref, err := w.stepRef(ctx, p)
		if err != nil {
			return nil, err
		}
		if step = (&v1alpha1.Step{Generation: s.Generation, Ref: ref}); ref != nil {
			step.URL = s.SubscriberURI.String()
		}
	}
	if step.Ref == nil {
		return step, nil
	}
	o := new(metav1.PartialObjectMetadata)
	o.APIVersion, o.Kind = step.Ref.APIVersion, step.Ref.Kind
	key := client.ObjectKey{Namespace: w.c.Namespace, Name: step.Ref.Name}
	var err error
	if !w.stepObjects.get(ctx, key, o) {
		err = w.Direct.Get(ctx, key, o)
	}
	switch {
	case err == nil:
		step.Annotations = stepAnnotations(o.Annotations)
	case !apierrors.IsNotFound(err) && !apierrors.IsForbidden(err) && !meta.IsNoMatchError(err):
		return nil, err
	} // if the object is gone or unreadable, keep its last known annotations for events still in flight
	return step, nil
}

// stepRef returns a reference to the object whose annotations configure p's subscriber, or nil.
func (w *work) stepRef(ctx context.Context, p *v1alpha1.Position) (*v1alpha1.ObjectRef, error) {
	if t := w.c.Spec.Trigger; t != nil {
		return t.Ref, nil
	}
	if p.Subscriber.Name == nil {
		return nil, nil // the subscriber has no Subscription object
	}
	u, err := w.subscription(ctx, *p.Subscriber.Name, p.Subscriber.UID)
	if apierrors.IsForbidden(err) {
		return nil, nil // dispatchers fall back to the Service's annotations
	}
	if u == nil {
		return nil, err
	}
	r, _, _ := unstructured.NestedStringMap(u.Object, "spec", "subscriber", "ref")
	ref := duckv1.KReference{APIVersion: r["apiVersion"], Kind: r["kind"], Namespace: r["namespace"], Name: r["name"]}
	return v1alpha1.StepRef(&ref, w.c.Namespace), nil
}

// maxAnnotation limits the bytes of a copied annotation, to keep the channel's status small. Valid values are shorter.
const maxAnnotation = 4096

// stepAnnotations returns only the annotations that configure steps.
func stepAnnotations(all map[string]string) map[string]string {
	known, kept := new(tables.Annotations).Fields(), maps.Clone(all)
	for key, text := range all {
		if _, ok := known[key]; !ok {
			delete(kept, key)
		} else if len(text) > maxAnnotation {
			kept[key] = "too long"
		}
	}
	return kept
}

// stepObjects watches the metadata of objects that subscribers refer to. It starts watching a kind on first use.
type stepObjects struct {
	cache      cache.Cache
	controller controller.Controller
	users      handler.MapFunc

	mu        sync.Mutex
	informers map[schema.GroupVersionKind]cache.Informer
}

// watchSteps makes c reconcile a channel when the annotations of one of its steps change.
func (r *Reconciler) watchSteps(m ctrl.Manager, c controller.Controller) error {
	objects, err := cache.New(m.GetConfig(), cache.Options{
		Scheme: m.GetScheme(), Mapper: m.GetRESTMapper(), NewInformer: informers.New,
		DefaultTransform: func(object any) (any, error) {
			if o, ok := object.(*metav1.PartialObjectMetadata); ok {
				o.ObjectMeta = metav1.ObjectMeta{
					Namespace: o.Namespace, Name: o.Name, ResourceVersion: o.ResourceVersion, Annotations: stepAnnotations(o.Annotations),
				}
			}
			return object, nil
		},
		DefaultWatchErrorHandler: func(ctx context.Context, r *toolscache.Reflector, err error) {
			if !apierrors.IsForbidden(err) { // ignore Forbidden: such objects are fetched at each reconciliation instead
				toolscache.DefaultWatchErrorHandler(ctx, r, err)
			}
		},
	})
	if err != nil {
		return err
	}
	r.stepObjects = &stepObjects{cache: objects, controller: c, users: r.referringTo, informers: make(map[schema.GroupVersionKind]cache.Informer)}
	return m.Add(objects)
}

// referringTo returns a reconcile request for each channel whose subscriber.ref has o's name, whatever its kind. An annotated object
// concerns all channels of its namespace, because it may also be a reply, a dead letter sink or a shadow.
func (r *Reconciler) referringTo(ctx context.Context, o client.Object) (requests []ctrlreconcile.Request) {
	var all v1alpha1.SidestepChannelList
	if err := r.Client.List(ctx, &all, client.InNamespace(o.GetNamespace()), client.UnsafeDisableDeepCopy); err != nil {
		ctrl.LoggerFrom(ctx).Error(err, "list channels")
	}
	for i := range all.Items {
		if c := &all.Items[i]; len(o.GetAnnotations()) > 0 || slices.ContainsFunc(c.Status.Positions, func(p v1alpha1.Position) bool {
			if p.Step != nil && p.Step.Ref != nil {
				return p.Step.Ref.Name == o.GetName()
			}
			namespace, name := sequence.ServiceAt(p.Subscriber.SubscriberURI.URL().Hostname())
			return namespace == o.GetNamespace() && name == o.GetName()
		}) {
			requests = append(requests, ctrlreconcile.Request{NamespacedName: client.ObjectKeyFromObject(c)})
		}
	}
	return requests
}

// get reads o from the cache, and reports whether it was there. s may be nil.
func (s *stepObjects) get(ctx context.Context, key client.ObjectKey, o *metav1.PartialObjectMetadata) bool {
	if s == nil {
		return false
	}
	informer, err := s.informer(ctx, o.DeepCopy())
	return err == nil && informer.HasSynced() && s.cache.Get(ctx, key, o) == nil
}

func (s *stepObjects) informer(ctx context.Context, o *metav1.PartialObjectMetadata) (cache.Informer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	kind := o.GroupVersionKind()
	if informer := s.informers[kind]; informer != nil {
		return informer, nil
	}
	informer, err := s.cache.GetInformer(ctx, o, cache.BlockUntilSynced(false))
	if err != nil {
		return nil, err
	}
	s.informers[kind] = informer
	return informer, s.controller.Watch(&source.Informer{
		Informer: informer, Handler: handler.EnqueueRequestsFromMapFunc(s.users),
		Predicates: []predicate.Predicate{predicate.AnnotationChangedPredicate{}},
	})
}
