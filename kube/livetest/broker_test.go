package livetest

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	keventing "knative.dev/eventing/pkg/apis/eventing"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"knative.dev/pkg/apis"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/eventing"
)

// broker makes a Broker of our class.
func (w *world) broker(name string) *eventingv1.Broker {
	w.t.Helper()
	b := &eventingv1.Broker{ObjectMeta: metav1.ObjectMeta{
		Namespace: w.namespace, Name: name, Annotations: map[string]string{keventing.BrokerClassKey: eventing.Class},
	}}
	if err := w.client.Create(w.t.Context(), b); err != nil {
		w.t.Fatal(err)
	}
	return b
}

// trigger creates a Trigger that sends events of one type to a URL.
func (w *world) trigger(name, broker, eventType, url string) *eventingv1.Trigger {
	w.t.Helper()
	to, err := apis.ParseURL(url)
	if err != nil {
		w.t.Fatal(err)
	}
	t := &eventingv1.Trigger{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: name}}
	t.Spec.Broker, t.Spec.Subscriber.URI = broker, to
	t.Spec.Filter = &eventingv1.TriggerFilter{Attributes: map[string]string{"type": eventType}}
	if err := w.client.Create(w.t.Context(), t); err != nil {
		w.t.Fatal(err)
	}
	return t
}

func (w *world) triggerReady(name string) func() error {
	return func() error {
		t := new(eventingv1.Trigger)
		if err := w.client.Get(w.t.Context(), types.NamespacedName{Namespace: w.namespace, Name: name}, t); err != nil {
			return err
		}
		if t.Status.ObservedGeneration != t.Generation || !t.Status.IsReady() {
			return fmt.Errorf("generation %d, status %+v", t.Generation, t.Status)
		}
		return nil
	}
}

func TestTriggersGetWhatTheyAreReadyFor(t *testing.T) {
	w := begin(t)
	d := w.dispatcher("d-1", "127.0.0.1")
	w.dispatcher("d-2", "127.0.0.2")
	wants, other := newLedger(t), newLedger(t)
	w.trigger("wants", "b", "t", wants.url) // created before its Broker exists
	b := w.broker("b")
	w.trigger("other", "b", "u", other.url)
	await.For(t, "the Broker", func() error {
		if err := w.client.Get(t.Context(), client.ObjectKeyFromObject(b), b); err != nil || !b.IsReady() {
			return fmt.Errorf("%w %+v", err, b.Status)
		}
		return nil
	})
	await.For(t, "a Trigger", w.triggerReady("wants"))
	await.For(t, "the other Trigger", w.triggerReady("other"))
	if want := "b-kn-broker-kn-channel." + w.namespace + ".svc.cluster.local"; b.Status.Address.URL.Host != want {
		t.Errorf("the Broker's address is %s", b.Status.Address.URL)
	}
	if status := d.post("b-kn-broker", "1"); status != 202 {
		t.Fatalf("answered %d", status)
	}
	await.For(t, "the event", func() error { return wants.has("1") })
	if status := d.post("wants-kn-trigger", "2"); status != 404 {
		t.Errorf("an event that passes by the Broker is answered %d", status)
	}

	// Once the Trigger is ready with its new filter, it receives every matching event.
	is := new(eventingv1.Trigger)
	if err := w.client.Get(t.Context(), types.NamespacedName{Namespace: w.namespace, Name: "other"}, is); err != nil {
		t.Fatal(err)
	}
	is.Spec.Filters = []eventingv1.SubscriptionsAPIFilter{{CESQL: "type LIKE 't%'"}}
	if err := w.client.Update(t.Context(), is); err != nil {
		t.Fatal(err)
	}
	await.For(t, "its new filter", w.triggerReady("other"))
	if other.has("1") == nil {
		t.Error("it got an event that it did not want")
	}
	if status := d.post("b-kn-broker", "3"); status != 202 {
		t.Fatalf("answered %d", status)
	}
	await.For(t, "both", func() error { return firstError(wants.has("3"), other.has("3")) })

	// Delete a Trigger, which must leave the others working. Delete its channel too, because the garbage collector may not have
	// discovered these kinds yet. NotFound means that the collector was faster.
	c := w.get("other-kn-trigger")
	if err := w.client.Delete(t.Context(), is); err != nil {
		t.Fatal(err)
	}
	if err := w.client.Delete(t.Context(), c); client.IgnoreNotFound(err) != nil {
		t.Fatal(err)
	}
	await.For(t, "its channel to be gone", func() error {
		err := w.client.Get(t.Context(), client.ObjectKeyFromObject(c), c)
		if err == nil {
			return fmt.Errorf("it is there: %+v", c.Status)
		}
		return client.IgnoreNotFound(err)
	})
	if status := d.post("b-kn-broker", "4"); status != 202 {
		t.Fatalf("answered %d", status)
	}
	await.For(t, "the event", func() error { return wants.has("4") })
}

// Users must not be able to set spec.broker or spec.trigger on a channel, or they could receive the events of any Broker.
func TestWhoseEventsAChannelGetsIsNotSaidByHand(t *testing.T) {
	w := begin(t)
	for name, spec := range map[string]v1alpha1.SidestepChannelSpec{
		"broker":  {Broker: &v1alpha1.BrokerOfChannel{Name: "b", UID: "u"}},
		"trigger": {Trigger: &v1alpha1.TriggerOfChannel{Broker: "n/b-kn-broker", Subscriber: subscriber(t, "a", "http://x")}},
	} {
		c := &v1alpha1.SidestepChannel{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: name}, Spec: spec}
		err := w.client.Create(t.Context(), c)
		if err == nil || !strings.Contains(err.Error(), "spec.broker, spec.trigger: are written by Sidestep's controller alone") {
			t.Errorf("%s: %v", name, err)
		}
	}
	w.make("plain", v1alpha1.SidestepChannelSpec{})
}
