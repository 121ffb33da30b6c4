package eventing

import (
	"context"
	"slices"
	"sync"
	"time"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	toolscache "k8s.io/client-go/tools/cache"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/log"
)

// ref is a reference to a Kubernetes object. An empty name means no reference.
type ref struct {
	kind schema.GroupVersionKind
	key  types.NamespacedName
}

// refOf returns the object that a destination refers to.
func refOf(d *duckv1.Destination, namespace string) ref {
	if d == nil || d.Ref == nil {
		return ref{}
	}
	r := ref{schema.FromAPIVersionAndKind(d.Ref.APIVersion, d.Ref.Kind), types.NamespacedName{Namespace: d.Ref.Namespace, Name: d.Ref.Name}}
	if r.key.Namespace == "" {
		r.key.Namespace = namespace
	}
	return r
}

// Refs reports changes to referenced objects of any kind. It starts watching a kind when the kind is first referenced. Watching
// metadata is enough, because status updates also change the resource version.
type Refs struct {
	cache   cache.Cache
	mapper  apimeta.RESTMapper // maps kinds to resources; if nil, Unwatched never reports a forbidden watch
	ended   chan struct{}
	changed chan event.TypedGenericEvent[*metav1.PartialObjectMetadata]

	mu      sync.Mutex
	named   map[types.NamespacedName][]ref // maps each object to the objects that it refers to
	watched map[schema.GroupVersionKind]bool
	refused map[schema.GroupResource]time.Time // when a watch was last refused
	kinds   map[schema.GroupVersionKind]schema.GroupResource
}

// refusalTTL is how long we remember that a watch failed with Forbidden. Informers retry within a minute, and each failure renews the
// entry. So it expires only once the watch is no longer forbidden.
const refusalTTL = 2 * time.Minute

// keepVersion is a cache transform that keeps only the fields that Refs uses.
func keepVersion(object any) (any, error) {
	o, ok := object.(*metav1.PartialObjectMetadata)
	if !ok {
		return object, nil
	}
	o.ObjectMeta = metav1.ObjectMeta{Namespace: o.Namespace, Name: o.Name, UID: o.UID, ResourceVersion: o.ResourceVersion}
	return o, nil
}

// Start implements manager.Runnable. Notifications stop when it returns.
func (r *Refs) Start(ctx context.Context) error {
	<-ctx.Done()
	close(r.ended)
	return nil
}

// NewRefs returns a Refs that watches objects through the metadata cache c, which may be shared.
func NewRefs(c cache.Cache) *Refs {
	return &Refs{
		cache: c, ended: make(chan struct{}), changed: make(chan event.TypedGenericEvent[*metav1.PartialObjectMetadata], 64),
		named: make(map[types.NamespacedName][]ref), watched: make(map[schema.GroupVersionKind]bool),
		refused: make(map[schema.GroupResource]time.Time), kinds: make(map[schema.GroupVersionKind]schema.GroupResource),
	}
}

// Track records an object's current references. Call it without refs when the object is deleted.
func (r *Refs) Track(ctx context.Context, who types.NamespacedName, refs ...ref) {
	refs = slices.DeleteFunc(refs, func(r ref) bool { return r.key.Name == "" })
	r.mu.Lock()
	if len(refs) == 0 {
		delete(r.named, who)
	} else {
		r.named[who] = refs
	}
	var fresh []schema.GroupVersionKind
	for _, ref := range refs {
		if !r.watched[ref.kind] {
			r.watched[ref.kind] = true
			fresh = append(fresh, ref.kind)
		}
	}
	r.mu.Unlock()
	for _, kind := range fresh {
		if err := r.watch(ctx, kind); err != nil {
			log.FromContext(ctx).Info("a kind that is named cannot be watched; trying again when it is named again", "kind", kind.String(), "error", err.Error())
			r.mu.Lock()
			delete(r.watched, kind)
			r.mu.Unlock()
		}
	}
}

// refuse records that watching a resource failed with Forbidden. If that is news, it requeues the objects that refer to the resource. It
// reports whether it requeued any.
func (r *Refs) refuse(resource schema.GroupResource) bool {
	r.mu.Lock()
	known := time.Since(r.refused[resource]) < refusalTTL
	r.refused[resource] = time.Now()
	r.mu.Unlock()
	return !known && r.enqueueMatching(func(is ref) bool { return r.kinds[is.kind] == resource })
}

// Unwatched returns a resource that the given object refers to but that we may not watch, or "" if there is none. Changes to such
// a resource are noticed only when the object is reconciled again.
func (r *Refs) Unwatched(who types.NamespacedName) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, named := range r.named[who] {
		if resource, ok := r.kinds[named.kind]; ok && time.Since(r.refused[resource]) < refusalTTL {
			return resource.String()
		}
	}
	return ""
}

func (r *Refs) watch(ctx context.Context, kind schema.GroupVersionKind) error {
	if r.mapper != nil {
		m, err := r.mapper.RESTMapping(kind.GroupKind(), kind.Version)
		if err != nil {
			return err
		}
		r.mu.Lock()
		r.kinds[kind] = m.Resource.GroupResource()
		r.mu.Unlock()
	}
	o := new(metav1.PartialObjectMetadata)
	o.SetGroupVersionKind(kind)
	informer, err := r.cache.GetInformer(ctx, o, cache.BlockUntilSynced(false))
	if err != nil {
		return err
	}
	_, err = informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{
		AddFunc: func(o any) { r.enqueueReferrers(kind, o) },
		UpdateFunc: func(was, is any) {
			a, _ := was.(client.Object)
			if b, ok := is.(client.Object); ok && a != nil && a.GetResourceVersion() != b.GetResourceVersion() {
				r.enqueueReferrers(kind, is)
			}
		},
		DeleteFunc: func(o any) { r.enqueueReferrers(kind, o) },
	})
	return err
}

// enqueueReferrers enqueues the objects that refer to a changed object.
func (r *Refs) enqueueReferrers(kind schema.GroupVersionKind, object any) {
	key, err := toolscache.DeletionHandlingObjectToName(object)
	if err != nil {
		return
	}
	is := ref{kind, types.NamespacedName{Namespace: key.Namespace, Name: key.Name}}
	r.mu.Lock()
	delete(r.refused, r.kinds[kind]) // a notification proves that the watch is allowed now
	r.mu.Unlock()
	r.enqueueMatching(func(named ref) bool { return named == is })
}

// enqueueMatching enqueues every object that has a reference matching the given filter, and reports whether there were any.
func (r *Refs) enqueueMatching(chosen func(ref) bool) bool {
	r.mu.Lock()
	var users []types.NamespacedName
	for who, refs := range r.named {
		if slices.ContainsFunc(refs, chosen) {
			users = append(users, who)
		}
	}
	r.mu.Unlock()
	for _, who := range users {
		o := new(metav1.PartialObjectMetadata)
		o.Namespace, o.Name = who.Namespace, who.Name
		select {
		case r.changed <- event.TypedGenericEvent[*metav1.PartialObjectMetadata]{Object: o}:
		case <-r.ended:
			return true
		}
	}
	return len(users) > 0
}
