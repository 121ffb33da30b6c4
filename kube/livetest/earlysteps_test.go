package livetest

import (
	"errors"
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// One dispatcher starts the steps before the event is stored. Another dispatcher may then receive the stored record.
func TestAnEventRunsOnceWhicheverDispatcherReceivesIt(t *testing.T) {
	w := begin(t)
	l := newLedger(t)
	first, second := w.dispatcher("d-1", "127.0.0.1"), w.dispatcher("d-2", "127.0.0.2")
	w.make("c", v1alpha1.SidestepChannelSpec{})
	w.subscribe("c", patient(t, "a", l.url))
	await.For(t, "the subscription", w.subscribed("c", "a", corev1.ConditionTrue, ""))
	await.For(t, "word that all dispatchers know of it", func() error {
		state := new(corev1.ConfigMap)
		err := w.client.Get(t.Context(), types.NamespacedName{Namespace: w.namespace, Name: clusterbackends.StateName}, state)
		if err == nil && !clusterbackends.StepsBeginEarly(state) {
			err = errors.New("steps must wait until their event is stored")
		}
		return err
	})
	for i := range 200 {
		to := first
		if i%2 == 1 {
			to = second
		}
		if status := to.post("c", fmt.Sprint(i)); status != 202 {
			t.Fatalf("answered %d", status)
		}
	}
	await.For(t, "all to be settled", func() error {
		lag, err := w.backend.Lag(t.Context(), w.namespace+"/c", "a")
		if err == nil && lag.Records > 0 {
			err = fmt.Errorf("%d are left", lag.Records)
		}
		return err
	})
	for i := range 200 {
		if err := l.has(fmt.Sprint(i)); err != nil {
			t.Error(err)
		}
	}
	if n := l.again(); n > 0 {
		t.Errorf("%d deliveries too many, and nothing has failed", n)
	}
}
