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

// subscriptionKind is Knative's. It is read as it is: its types would bring much with them.
var subscriptionKind = schema.GroupVersionKind{Group: "messaging.knative.dev", Version: "v1", Kind: "Subscription"}

// formats notes in which format subscriptions want their events, and reports whether that is
// news. Knative's controller hands on all of a delivery but this, so that the Subscription
// itself is asked, once for each of its generations.
func (w *work) formats(ctx context.Context) (changed bool) {
	if w.c.Spec.Broker != nil || w.c.Spec.Trigger != nil || w.c.Spec.Workflow != nil {
		return false // there is no Subscription, and nothing is left out
	}
	for i := range w.c.Status.Positions {
		p := &w.c.Status.Positions[i]
		if p.Format != "" || p.Subscriber.Name == nil || p.State != v1alpha1.Pending && p.State != v1alpha1.Active {
			continue
		}
		format, err := w.format(ctx, *p.Subscriber.Name, p.Subscriber.UID)
		if err != nil {
			// Events arrive in any case; and it is asked again.
			log.FromContext(ctx).Info("the format that a subscription wants is not known", "subscription", *p.Subscriber.Name, "error", err.Error())
			continue
		}
		p.Format, changed = format, true
	}
	return changed
}

// subscription reads a Subscription, once in a reconciliation. It returns nil if that has left, or was never one.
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
