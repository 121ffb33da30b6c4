package pods

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// A rollout causes bursts of changes, so the Watcher pauses between updates. If an update took 100 ms, it pauses for 900 ms. That limits it
// to a tenth of a CPU, however large the cluster is.
const (
	minPause = 50 * time.Millisecond
	idleness = 9
)

// Watcher calls Find whenever a relevant object changes. Its fields must not change once it runs.
type Watcher struct {
	// Cache supplies the watched objects. Configure it with ByObject.
	Cache cache.Cache
	// ClusterDomain is the cluster's DNS suffix. It defaults to cluster.local.
	ClusterDomain string
	// NoPods disables watching Pods, for a process that cannot or need not read them. The Watcher then finds no steps that share
	// a pod, but still reads the Services' annotations.
	NoPods bool
	// NoSlipKey is true if NoPods was set because the process has no key to sign requests to sidecars. Messages then name the missing key,
	// and do not suggest granting access to Pods.
	NoSlipKey bool
	// Self is the pod of the process, as "namespace/name".
	Self string
	// Apply is called with each new result. The first result covers all objects that existed at startup.
	Apply  func(*Found) error
	Logger *slog.Logger

	synced atomic.Bool

	mu    sync.Mutex // guards the fields below
	known map[string]client.Object
	dirty chan struct{} // requests an update; capacity 1

	last    *Found           // the last result applied
	refused map[Refusal]bool // refusals that have already been logged
}

// Synced reports whether the first result has been applied.
func (w *Watcher) Synced() bool { return w.synced.Load() }

// Run watches until ctx ends. The caller must start the Cache, before or during the call.
func (w *Watcher) Run(ctx context.Context) error {
	w.known = make(map[string]client.Object)
	w.dirty = make(chan struct{}, 1)
	var synced []toolscache.InformerSynced
	watched := []client.Object{&corev1.Service{}, &discoveryv1.EndpointSlice{}, &corev1.Pod{}}
	if w.NoPods {
		watched = watched[:1]
	}
	for _, object := range watched {
		kind := fmt.Sprintf("%T ", object)
		informer, err := w.Cache.GetInformer(ctx, object)
		if err != nil {
			return fmt.Errorf("watch %s: %w", kind, err)
		}
		registered, err := informer.AddEventHandler(w.handler(kind))
		if err != nil {
			return fmt.Errorf("watch %s: %w", kind, err)
		}
		defer informer.RemoveEventHandler(registered) // an error is harmless, as the cache stops too
		synced = append(synced, registered.HasSynced)
	}
	if !toolscache.WaitForCacheSync(ctx.Done(), synced...) {
		return nil // ctx ended
	}
	for {
		began := time.Now()
		_ = panics.Contain(w.Logger, func() error { w.find(); return nil }) // after a panic, the last result stays in effect
		pause := max(minPause, idleness*time.Since(began))
		select {
		case <-w.dirty:
		case <-ctx.Done():
			return nil
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil
		}
		select {
		case <-w.dirty: // drain the signal, because the coming update covers the changes made during the pause
		default:
		}
	}
}

func (w *Watcher) handler(kind string) toolscache.ResourceEventHandler {
	changed := func(object any) {
		if o, ok := object.(client.Object); ok {
			w.set(kind+key(o.GetNamespace(), o.GetName()), o)
		}
	}
	return toolscache.ResourceEventHandlerFuncs{
		AddFunc:    changed,
		UpdateFunc: func(_, object any) { changed(object) },
		DeleteFunc: func(object any) {
			if name, err := toolscache.DeletionHandlingMetaNamespaceKeyFunc(object); err == nil {
				w.set(kind+name, nil)
			}
		},
	}
}

// set stores an object, or removes it for nil.
func (w *Watcher) set(name string, o client.Object) {
	if p, ok := o.(*corev1.Pod); ok {
		if c, _ := sidecarOf(p); c == nil && !inMesh(p) && !p.Spec.HostNetwork && p.Annotations[WeightAnnotation] == "" {
			o = nil // treat this irrelevant pod as deleted, in case it replaces a tracked pod of the same name
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	was := w.known[name]
	if o == nil {
		delete(w.known, name)
	} else {
		w.known[name] = o
	}
	if sameAsKept(was, o) {
		return
	}
	select {
	case w.dirty <- struct{}{}:
	default:
	}
}

// sameAsKept reports whether two cached versions of an object are equal apart from their resource version.
func sameAsKept(a, b client.Object) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	b = b.DeepCopyObject().(client.Object)
	b.SetResourceVersion(a.GetResourceVersion())
	return reflect.DeepEqual(a, b)
}

// find calls Find on the current objects and applies the result. The next call picks up concurrent changes.
func (w *Watcher) find() {
	f := Find(w.objects(), w.ClusterDomain, w.Self)
	if reflect.DeepEqual(f, w.last) {
		return
	}
	now := make(map[Refusal]bool, len(f.Refusals))
	for _, r := range f.Refusals {
		now[r] = true
		if !w.refused[r] {
			w.Logger.Warn("what was asked for a sidecar's pod is not done", "object", r.Object, "why", r.Why)
		}
	}
	w.refused = now
	if err := w.Apply(f); err != nil {
		w.Logger.Error("what was found of pods cannot be applied; going on as before", "error", err)
		return
	}
	w.last = f
	w.synced.Store(true)
}

func (w *Watcher) objects() (o Objects) {
	w.mu.Lock()
	defer w.mu.Unlock()
	o.NoPods, o.NoSlipKey = w.NoPods, w.NoSlipKey
	for _, k := range w.known {
		switch k := k.(type) {
		case *corev1.Service:
			o.Services = append(o.Services, k)
		case *discoveryv1.EndpointSlice:
			o.Slices = append(o.Slices, k)
		case *corev1.Pod:
			o.Pods = append(o.Pods, k)
		}
	}
	return o
}
