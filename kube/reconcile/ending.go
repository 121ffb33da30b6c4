package reconcile

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	ctrlreconcile "sigs.k8s.io/controller-runtime/pkg/reconcile"
)

// stuckAfter is how long a channel in a terminating namespace keeps draining without making progress.
const stuckAfter = 10 * time.Second

// inEndingNamespace requeues all channels of a terminating namespace, so that they stop accepting events. Waiting for their deletion would
// be too late, because Kubernetes may delete their subscribers first.
func (r *Reconciler) inEndingNamespace(ctx context.Context, namespace client.Object) []ctrlreconcile.Request {
	if namespace.GetDeletionTimestamp().IsZero() {
		return nil
	}
	return r.list(ctx, client.InNamespace(namespace.GetName()))
}

// ending reports whether the channel's namespace is being deleted.
func (w *work) ending(ctx context.Context) (bool, error) {
	n := new(metav1.PartialObjectMetadata)
	n.SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind("Namespace"))
	err := w.Client.Get(ctx, types.NamespacedName{Name: w.c.Namespace}, n)
	return err == nil && !n.DeletionTimestamp.IsZero(), client.IgnoreNotFound(err)
}

// remaining holds a draining channel's record count, and the time when the count last changed.
type remaining struct {
	records int64
	since   time.Time
}

// stuck reports whether the channel's record count has been unchanged for at least stuckAfter.
func (w *work) stuck(records int64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.remaining == nil {
		w.remaining = make(map[types.NamespacedName]remaining)
	}
	was, known := w.remaining[w.key()]
	if !known || was.records != records {
		was = remaining{records, w.now}
		w.remaining[w.key()] = was
	}
	return w.now.Sub(was.since) >= stuckAfter
}
