package livetest

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// Creating a channel with subscribers must be rejected. Otherwise a Sequence's author could list subscribers in its
// channelTemplate, and send events anywhere with any ServiceAccount's token.
func TestNobodyMakesAChannelWithSubscribers(t *testing.T) {
	w := begin(t)
	channel := func(name string) *v1alpha1.SidestepChannel {
		c := &v1alpha1.SidestepChannel{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: name}}
		c.Spec.Subscribers = []eventingduckv1.SubscriberSpec{subscriber(t, "a", "http://x")}
		return c
	}
	err := w.client.Create(t.Context(), channel("by-hand"))
	if err == nil || !strings.Contains(err.Error(), "spec.subscribers: a new channel has none") {
		t.Errorf("by hand: %v", err)
	}
	theirs, err := client.New(w.as("eventing-controller", "system:masters"), client.Options{Scheme: scheme(t)})
	if err != nil {
		t.Fatal(err)
	}
	err = theirs.Create(t.Context(), channel("by-knative"))
	if err == nil || !strings.Contains(err.Error(), "spec.subscribers: a new channel has none") {
		t.Errorf("by Knative: %v", err)
	}
	// Adding a subscriber to an existing channel is allowed.
	w.make("without", v1alpha1.SidestepChannelSpec{})
	w.subscribe("without", subscriber(t, "a", "http://x"))
}

// Neither outside senders nor flows can post directly to a Trigger's channel through its path on the dispatchers.
func TestNoFlowGoesPastABroker(t *testing.T) {
	resolve(t)
	w := begin(t)
	w.dispatcher("d-1", "127.0.0.1")
	d := w.dispatcher("d-2", "127.0.0.2")
	wants, dead := newLedger(t), newLedger(t)
	w.broker("b")
	w.trigger("wants", "b", "wanted", wants.url)
	await.For(t, "the Trigger", w.triggerReady("wants"))
	w.make("c", v1alpha1.SidestepChannelSpec{})
	sink, err := apis.ParseURL(dead.url)
	if err != nil {
		t.Fatal(err)
	}
	past := subscriber(t, "past", "http://"+dispatcher+"/"+w.namespace+"/wants-kn-trigger")
	past.Delivery = &eventingduckv1.DeliverySpec{Retry: new(int32), DeadLetterSink: &duckv1.Destination{URI: sink}}
	w.subscribe("c", past)
	await.For(t, "the subscription", w.subscribed("c", "past", corev1.ConditionTrue, ""))
	if status := d.post("c", "1"); status != 202 {
		t.Fatalf("answered %d", status)
	}
	await.For(t, "the event not to be delivered", func() error { return dead.has("1") })
	if wants.has("1") == nil {
		t.Error("the Trigger's step got an event that its filter refuses")
	}
}

// A channel with an invalid URL may have been stored before the CRD validated URLs.
func TestAChannelThatCannotBeReadStopsNoOther(t *testing.T) {
	w := begin(t)
	crd := new(apiextensionsv1.CustomResourceDefinition)
	key := types.NamespacedName{Name: v1alpha1.Resource + "." + v1alpha1.Group}
	// setRules replaces the CRD's URL validation rules, and returns the previous ones.
	setRules := func(by apiextensionsv1.ValidationRules) (before apiextensionsv1.ValidationRules) {
		await.For(t, "the CRD to change", func() error {
			if err := w.client.Get(context.Background(), key, crd); err != nil {
				return err
			}
			sink := crd.Spec.Versions[0].Schema.OpenAPIV3Schema.Properties["spec"].Properties["delivery"].Properties["deadLetterSink"]
			uri := sink.Properties["uri"]
			before, uri.XValidations = uri.XValidations, by
			sink.Properties["uri"] = uri
			return w.client.Update(context.Background(), crd)
		})
		return before
	}
	rules := setRules(nil)
	defer setRules(rules)
	bad := &unstructured.Unstructured{Object: map[string]any{
		"spec": map[string]any{"delivery": map[string]any{"deadLetterSink": map[string]any{"uri": "http://%zz"}}},
	}}
	bad.SetGroupVersionKind(v1alpha1.GroupVersion.WithKind(v1alpha1.Kind))
	bad.SetNamespace(w.namespace)
	bad.SetName("bad")
	await.For(t, "the channel to be stored", func() error { return w.client.Create(t.Context(), bad) })
	// Restart the controller, so that its initial list of channels includes the unreadable one.
	w.stop()
	w.controller()
	d := w.dispatcher("d-1", "127.0.0.1")
	w.make("good", v1alpha1.SidestepChannelSpec{})
	await.For(t, "the other channel", w.condition("good", v1alpha1.ConditionReady, corev1.ConditionTrue, ""))
	if status := d.post("good", "1"); status != 202 {
		t.Errorf("an event is answered %d", status)
	}
	await.For(t, "the channel to say what is wrong", w.condition("bad", v1alpha1.ConditionBackendReady, corev1.ConditionFalse, "SpecUnreadable"))
	patch := client.RawPatch(types.MergePatchType, []byte(`{"spec": {"delivery": null}}`))
	if err := w.client.Patch(t.Context(), w.get("bad"), patch); err != nil {
		t.Fatal(err)
	}
	await.For(t, "the corrected channel", w.condition("bad", v1alpha1.ConditionReady, corev1.ConditionTrue, ""))
}

// An admission policy restricts the controller where RBAC cannot. It may write channels' Services but not users' Services, and
// change its Deployment's finalizers but not its image.
func TestTheControllerWritesWhatItNeedsAlone(t *testing.T) {
	w := begin(t)
	if err := w.client.Get(t.Context(), types.NamespacedName{Namespace: system, Name: "sidestep-controller"}, &appsv1.Deployment{}); err == nil {
		t.Skip("Sidestep is installed here: its Deployment is left alone")
	}
	w.roles()
	apply(t, t.Context(), w.client, filepath.Join("..", "..", "config", "500-controller.yaml"))
	key := types.NamespacedName{Namespace: system, Name: "sidestep-controller"}
	defer func() {
		d := new(appsv1.Deployment)
		if err := w.client.Get(context.Background(), key, d); err == nil {
			d.Finalizers = nil
			_ = w.client.Update(context.Background(), d)
			_ = w.client.Delete(context.Background(), d)
		}
	}()
	ours, err := client.New(w.as("sidestep-controller"), client.Options{Scheme: scheme(t)})
	if err != nil {
		t.Fatal(err)
	}
	refused := func(what string, err error) {
		t.Helper()
		if !apierrors.IsForbidden(err) {
			t.Errorf("%s: %v, want it to be forbidden", what, err)
		}
	}

	// The controller must be able to remove the finalizer from its own Deployment.
	change := func(how func(*appsv1.Deployment)) error {
		d := new(appsv1.Deployment)
		if err := ours.Get(t.Context(), key, d); err != nil {
			t.Fatal(err)
		}
		was := d.DeepCopy()
		how(d)
		return ours.Patch(t.Context(), d, client.MergeFrom(was))
	}
	await.For(t, "its finalizer to be taken away", func() error { return change(func(d *appsv1.Deployment) { d.Finalizers = nil }) })
	refused("another account", change(func(d *appsv1.Deployment) { d.Spec.Template.Spec.ServiceAccountName = "eventing-controller" }))
	refused("another image", change(func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "other" }))

	// The controller repairs a channel's Service, but may not touch other Services.
	w.make("c", v1alpha1.SidestepChannelSpec{})
	s := new(corev1.Service)
	get := func() error {
		return w.client.Get(t.Context(), types.NamespacedName{Namespace: w.namespace, Name: "c-kn-channel"}, s)
	}
	await.For(t, "the channel's Service", get)
	w.stop()
	if err := get(); err != nil {
		t.Fatal(err)
	}
	s.Spec.ExternalName = "elsewhere.example"
	if err := w.client.Update(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	s.Spec.ExternalName = dispatcher
	if err := ours.Update(t.Context(), s); err != nil {
		t.Errorf("the channel's Service: %v", err)
	}
	theirs := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "shop"}}
	theirs.Spec.Ports = []corev1.ServicePort{{Port: 80}}
	refused("to make a Service that is no channel's", ours.Create(t.Context(), theirs.DeepCopy()))
	if err := w.client.Create(t.Context(), theirs); err != nil {
		t.Fatal(err)
	}
	theirs.OwnerReferences = s.OwnerReferences
	theirs.Spec = s.Spec
	refused("to take somebody's Service", ours.Update(t.Context(), theirs))

	// The controller must not be able to change the Leases that other components keep in the same namespace.
	lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: system, Name: "eventing-controller-" + w.namespace}}
	if err := w.client.Create(t.Context(), lease); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = w.client.Delete(context.Background(), lease) }()
	refused("another controller's lease", ours.Update(t.Context(), lease))
}
