package livetest

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// Channels in a deleted namespace must not wait out drainOnDelete, because their finalizers block the namespace's deletion.
func TestADeletedNamespaceDoesNotWaitForStepsThatAreGone(t *testing.T) {
	w := begin(t)
	w.configure(map[string]string{"dispatch": "drainOnDelete: 1h"})
	d := w.dispatcher("d-1", "127.0.0.1")
	gone := newLedger(t)
	gone.setFail(true)
	c := w.make("c", v1alpha1.SidestepChannelSpec{})
	w.subscribe("c", patient(t, "a", gone.url))
	await.For(t, "the subscription", func() error {
		if is := w.get("c"); len(is.Status.Subscribers) != 1 || is.Status.Subscribers[0].Ready != corev1.ConditionTrue {
			return fmt.Errorf("status %+v", is.Status)
		}
		return nil
	})
	if status := d.post("c", "1"); status != 202 {
		t.Fatalf("answered %d", status)
	}
	if err := w.client.Delete(t.Context(), namespaceOf(w.namespace)); err != nil {
		t.Fatal(err)
	}
	await.For(t, "events to be refused", func() error {
		if status := d.post("c", "2"); status == 202 {
			return fmt.Errorf("answered %d", status)
		}
		return nil
	})
	await.For(t, "the channel to be gone", func() error {
		err := w.client.Get(t.Context(), client.ObjectKeyFromObject(c), c)
		if err == nil {
			return fmt.Errorf("status %+v", c.Status)
		}
		return client.IgnoreNotFound(err)
	})
}
