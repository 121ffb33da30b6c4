package livetest

import (
	"fmt"
	"net/http"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// The test creates the Secret and the Triggers that Knative's controller would create for a RequestReply.
func TestARequestReplyGetsItsReplies(t *testing.T) {
	// SetCorrelationId of Knative Eventing 0.50 made this id with this key.
	const id, key = "order-7:-o25aFeBzycr1mMBtchp90n3WcHvHI-d5UaIaW5o7vlagDQ=:3", "0123456789abcdef0123456789abcdef"
	w := begin(t)
	keys := &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "request-reply-keys"},
		Data:       map[string][]byte{w.namespace + ".pay.key-0": []byte(key)},
	}
	if err := w.client.Create(t.Context(), keys); err != nil {
		t.Fatal(err)
	}
	d := w.dispatcher("d-1", "127.0.0.1")
	w.broker("b")
	requestReply := func(name string) *ledger {
		l := newLedger(t)
		trigger := w.trigger(name, "b", "replaced", l.url)
		was := trigger.DeepCopy()
		trigger.Spec.Filters = []eventingv1.SubscriptionsAPIFilter{{
			CESQL: fmt.Sprintf(`KN_VERIFY_CORRELATION_ID(replyid, %q, %q, "request-reply-keys", 0, 1)`, name, w.namespace),
		}}
		if err := w.client.Patch(t.Context(), trigger, client.MergeFrom(was)); err != nil {
			t.Fatal(err)
		}
		await.For(t, "the Trigger "+name, w.triggerReady(name))
		if err := w.client.Get(t.Context(), client.ObjectKeyFromObject(trigger), trigger); err != nil {
			t.Fatal(err)
		}
		if doubt := trigger.Status.GetCondition("FilterMatches"); doubt != nil {
			t.Errorf("Trigger %s: %s", name, doubt.Message)
		}
		return l
	}
	pay, ship := requestReply("pay"), requestReply("ship")
	reply := func(event, replyID string) {
		t.Helper()
		resp, text := d.call(http.MethodPost, "/"+w.namespace+"/b-kn-broker",
			"Ce-Specversion", "1.0", "Ce-Id", event, "Ce-Source", "s", "Ce-Type", "t", "Ce-Replyid", replyID)
		if resp.StatusCode != http.StatusAccepted {
			t.Fatalf("answered %d %s", resp.StatusCode, text)
		}
	}
	reply("forged", "order-8"+id[len("order-7"):])
	reply("paid", id)
	await.For(t, "the reply", func() error { return pay.has("paid") })

	// Add a key to the Secret, as if another RequestReply were created while the dispatchers run.
	keys.Data[w.namespace+".ship.key-0"] = []byte(key)
	if err := w.client.Update(t.Context(), keys); err != nil {
		t.Fatal(err)
	}
	await.For(t, "a reply to the newer RequestReply", func() error {
		reply("shipped", id)
		return ship.has("shipped")
	})
	if pay.has("forged") == nil || ship.has("paid") == nil {
		t.Error("a RequestReply got a reply to a request that it has not made")
	}

	w.roles()
	api, err := kubernetes.NewForConfig(w.as("sidestep-dispatcher"))
	if err != nil {
		t.Fatal(err)
	}
	await.For(t, "a dispatcher's right to read the keys", func() error {
		_, err := api.CoreV1().Secrets(system).List(t.Context(), metav1.ListOptions{FieldSelector: "metadata.name=" + keys.Name})
		return err
	})
}
