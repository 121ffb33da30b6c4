// Package informers recovers from panics in cache transforms and event handlers, so that one object cannot crash the process.
package informers

import (
	"log/slog"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	toolscache "k8s.io/client-go/tools/cache"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// New returns an informer that recovers from panics and logs them to slog's default logger. Use it as a cache's NewInformer. It
// also protects controllers' predicates and map functions, which run in event handlers.
func New(from toolscache.ListerWatcher, kind runtime.Object, resync time.Duration, indexers toolscache.Indexers) toolscache.SharedIndexInformer {
	return informer{toolscache.NewSharedIndexInformer(from, kind, resync, indexers)}
}

type informer struct{ toolscache.SharedIndexInformer }

// SetTransform wraps transform so that, if it panics, the object is cached untransformed. Returning an error instead would fail
// the informer's entire list operation.
func (i informer) SetTransform(transform toolscache.TransformFunc) error {
	if transform == nil {
		return i.SharedIndexInformer.SetTransform(nil)
	}
	return i.SharedIndexInformer.SetTransform(func(object any) (kept any, err error) {
		defer contain(object)
		kept = object
		return transform(object)
	})
}

func (i informer) AddEventHandler(h toolscache.ResourceEventHandler) (toolscache.ResourceEventHandlerRegistration, error) {
	return i.SharedIndexInformer.AddEventHandler(handler{h})
}

func (i informer) AddEventHandlerWithResyncPeriod(h toolscache.ResourceEventHandler, period time.Duration) (toolscache.ResourceEventHandlerRegistration, error) {
	return i.SharedIndexInformer.AddEventHandlerWithResyncPeriod(handler{h}, period)
}

func (i informer) AddEventHandlerWithOptions(h toolscache.ResourceEventHandler, o toolscache.HandlerOptions) (toolscache.ResourceEventHandlerRegistration, error) {
	return i.SharedIndexInformer.AddEventHandlerWithOptions(handler{h}, o)
}

// handler skips a notification for which the inner handler panics.
type handler struct {
	inner toolscache.ResourceEventHandler
}

func (h handler) OnAdd(object any, initial bool) {
	defer contain(object)
	h.inner.OnAdd(object, initial)
}

func (h handler) OnUpdate(was, is any) {
	defer contain(is)
	h.inner.OnUpdate(was, is)
}

func (h handler) OnDelete(object any) {
	defer contain(object)
	h.inner.OnDelete(object)
}

// contain recovers from a panic and logs it with the object's key. It must be deferred.
func contain(object any) {
	if v := recover(); v != nil {
		key, _ := toolscache.DeletionHandlingMetaNamespaceKeyFunc(object)
		_ = panics.Caught(slog.Default(), v, "object", key)
	}
}
