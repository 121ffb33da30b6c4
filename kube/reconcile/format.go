package reconcile

import (
	"context"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// subscriptionKind is Knative's Subscription. It is read as an unstructured object, because its Go type has many dependencies.
var subscriptionKind = schema.GroupVersionKind{Group: "messaging.knative.dev", Version: "v1", Kind: "Subscription"}

// formats fills in the delivery format of each subscription in status.positions, and reports whether any changed. Knative does
// not copy delivery.format to the channel, so the format is read from the Subscription, once per generation.
func (w *work) formats(ctx context.Context) (changed bool) {
	if w.c.Spec.Broker != nil || w.c.Spec.Trigger != nil || w.c.Spec.Workflow != nil || w.c.Spec.Stream != nil {
		return false // these channels have no Subscription, and their spec includes the format
	}
	for i := range w.c.Status.Positions {
		p := &w.c.Status.Positions[i]
		if p.Format != "" || p.Subscriber.Name == nil || p.State != v1alpha1.Pending && p.State != v1alpha1.Active {
			continue
		}
		format, err := w.format(ctx, *p.Subscriber.Name, p.Subscriber.UID)
		if err != nil {
			// Only log the error: events are delivered anyway, and the next reconciliation tries again.
			log.FromContext(ctx).Info("the format that a subscription wants is not known", "subscription", *p.Subscriber.Name, "error", err.Error())
			continue
		}
		p.Format, changed = format, true
	}
	return changed
}

// subscription fetches a Subscription, at most once per reconciliation. It returns nil if none has this name and UID.
func (w *work) subscription(ctx context.Context, name string, uid types.UID) (*unstructured.Unstructured, error) {
	if u, read := w.subscriptions[uid]; read {
		return u, nil
	}
	u := new(unstructured.Unstructured)
	u.SetGroupVersionKind(subscriptionKind)
	switch err := w.Direct.Get(ctx, types.NamespacedName{Namespace: w.c.Namespace, Name: name}, u); {
	case apierrors.IsNotFound(err) || meta.IsNoMatchError(err) || err == nil && u.GetUID() != uid:
		u = nil
	case err != nil:
		return nil, err
	}
	if w.subscriptions == nil {
		w.subscriptions = make(map[types.UID]*unstructured.Unstructured)
	}
	w.subscriptions[uid] = u
	return u, nil
}

// format returns the format that a Subscription asks for.
func (w *work) format(ctx context.Context, name string, uid types.UID) (v1alpha1.Format, error) {
	u, err := w.subscription(ctx, name, uid)
	if u == nil {
		return v1alpha1.FormatOfChannel, err
	}
	delivery, own, _ := unstructured.NestedMap(u.Object, "spec", "delivery")
	switch {
	case !own:
		return v1alpha1.FormatOfChannel, nil
	case delivery["format"] == string(v1alpha1.FormatJSON):
		return v1alpha1.FormatJSON, nil
	}
	return v1alpha1.FormatBinary, nil
}
