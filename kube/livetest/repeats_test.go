package livetest

import (
	"fmt"
	"net/http"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestPostsAtTwoDispatchersAreOneRunAtAChannelAndAtABroker(t *testing.T) {
	w := begin(t)
	ds := []*running{w.dispatcher("d-1", "127.0.0.1"), w.dispatcher("d-2", "127.0.0.2")}
	l := newLedger(t)
	w.make("c", v1alpha1.SidestepChannelSpec{Deduplicate: "24h"})
	w.subscribe("c", patient(t, "a", l.url))

	b := w.broker("b")
	annotate := func(window string) {
		t.Helper()
		was := b.DeepCopy()
		b.Annotations["sidestep.dev/deduplicate"] = window
		if err := w.client.Patch(t.Context(), b, client.MergeFrom(was)); err != nil {
			t.Fatal(err)
		}
	}
	annotate("soon")
	await.For(t, "the Broker to refuse its annotation", func() error {
		err := w.client.Get(t.Context(), client.ObjectKeyFromObject(b), b)
		if c := b.Status.GetCondition(eventingv1.BrokerConditionTriggerChannel); err != nil || c == nil || c.Reason != "AnnotationRefused" {
			return fmt.Errorf("it is %+v, %w", c, err)
		}
		return nil
	})
	annotate("1h")
	w.trigger("t", "b", "t", l.url)
	await.For(t, "the subscription", w.subscribed("c", "a", corev1.ConditionTrue, ""))
	await.For(t, "the Trigger", w.triggerReady("t"))
	await.For(t, "the dispatchers to have the annotation", func() error {
		if c := w.get("b-kn-broker"); c.Spec.Deduplicate == "" || c.Status.ObservedGeneration != c.Generation {
			return fmt.Errorf("the Broker's channel is %+v", c)
		}
		return w.condition("b-kn-broker", v1alpha1.ConditionReady, corev1.ConditionTrue, "")()
	})

	var ids []string
	var posting sync.WaitGroup
	for _, channel := range []string{"c", "b-kn-broker"} {
		for i := range 10 {
			id := fmt.Sprint(channel, "-", i)
			ids = append(ids, id)
			for _, d := range ds {
				posting.Go(func() {
					if status, err := d.send(channel, id, []byte("x")); err != nil || status != http.StatusAccepted {
						t.Errorf("%s at %s: answered %d, %v", id, d.name, status, err)
					}
				})
			}
		}
	}
	posting.Wait()
	w.delivered(l, ids)
	for log, group := range map[string]string{"c": "a", "t-kn-trigger": string(w.get("t-kn-trigger").Status.Positions[0].Subscriber.UID)} {
		await.For(t, "the repeats to be settled", func() error {
			if lag, err := w.backend.Lag(t.Context(), w.namespace+"/"+log, group); err != nil || lag.Records > 0 {
				return fmt.Errorf("%s has %+v, %w", log, lag, err)
			}
			return nil
		})
	}
	if n := l.again(); n != 0 {
		t.Errorf("%d repeats were delivered", n)
	}
}
