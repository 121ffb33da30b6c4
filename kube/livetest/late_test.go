package livetest

import (
	"fmt"
	"net/http"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"knative.dev/pkg/apis"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// A Sequence's Subscription can reach its channel late, because Knative waits until the step's Service has an address.
func TestASequenceLosesNothingWhileItsSecondSubscriptionIsMissing(t *testing.T) {
	w := begin(t)
	d := w.dispatcher("d-1", "127.0.0.1")
	const first, second = "s-kn-sequence-0", "s-kn-sequence-1"
	for _, name := range []string{first, second} {
		w.make(name, v1alpha1.SidestepChannelSpec{})
		await.For(t, "the channel", w.condition(name, v1alpha1.ConditionReady, corev1.ConditionTrue, ""))
	}
	if status := d.post(first, "early"); status != http.StatusServiceUnavailable {
		t.Errorf("without any Subscription an event is answered %d", status)
	}
	v := &visits{of: make(map[string]string)}
	a := subscriber(t, "a", v.step(t, "a"))
	a.ReplyURI = apis.HTTP(fmt.Sprintf("%s-kn-channel.%s.svc.cluster.local", second, w.namespace))
	w.subscribe(first, a)
	await.For(t, "the first Subscription", w.subscribed(first, "a", corev1.ConditionTrue, ""))
	if status := d.post(first, "1"); status != http.StatusAccepted {
		t.Fatalf("answered %d", status)
	}
	await.For(t, "the event at the first step", func() error { return v.want("1", "a") })
	w.subscribe(second, subscriber(t, "b", v.step(t, "b")))
	await.For(t, "the event at both steps", func() error { return v.want("1", "ab") })
}
