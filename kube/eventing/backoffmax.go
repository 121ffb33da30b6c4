package eventing

import (
	"context"
	"fmt"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// backoffMax returns the Trigger's delivery.backoffMax, or the Broker's if the Trigger has no delivery spec. It reads from the
// API server, because Knative 1.24 has the field but the Go types in our cache do not.
func (w *trigger) backoffMax(ctx context.Context, b *eventingv1.Broker) (string, error) {
	kind, key := w.GetGroupVersionKind(), client.ObjectKeyFromObject(w.Trigger)
	if w.Spec.Delivery == nil {
		if b.Spec.Delivery == nil {
			return "", nil
		}
		kind, key = b.GetGroupVersionKind(), client.ObjectKeyFromObject(b)
	}
	u := new(unstructured.Unstructured)
	u.SetGroupVersionKind(kind)
	if err := w.Direct.Get(ctx, key, u); err != nil {
		return "", fmt.Errorf("read the delivery of %s %s: %w", kind.Kind, key, err)
	}
	text, _, _ := unstructured.NestedString(u.Object, "spec", "delivery", "backoffMax")
	return text, nil
}
