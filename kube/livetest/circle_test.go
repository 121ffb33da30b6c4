package livetest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestABrokerNamesTheTriggersOfACircle(t *testing.T) {
	w := begin(t)
	d := w.dispatcher("d-1", "127.0.0.1")
	answering := func(eventType string) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			for _, name := range []string{"Ce-Specversion", "Ce-Id", "Ce-Source"} {
				w.Header().Set(name, r.Header.Get(name))
			}
			w.Header().Set("Ce-Type", eventType)
		}))
		t.Cleanup(s.Close)
		return s.URL
	}
	b := w.broker("b")
	w.trigger("ping", "b", "t", answering("u"))
	w.trigger("pong", "b", "u", answering("t"))
	w.trigger("watcher", "b", "u", newLedger(t).url)
	for _, name := range []string{"ping", "pong", "watcher"} {
		await.For(t, "Trigger "+name, w.triggerReady(name))
	}
	if status := d.post("b-kn-broker", "1"); status != http.StatusAccepted {
		t.Fatalf("answered %d", status)
	}
	await.For(t, "the Broker's condition", func() error {
		if err := w.client.Get(t.Context(), client.ObjectKeyFromObject(b), b); err != nil {
			return err
		}
		want := fmt.Sprintf(": %[1]s/ping, %[1]s/pong. ", w.namespace)
		if is := b.Status.GetCondition(v1alpha1.ConditionCircleFree); !is.IsFalse() || !strings.Contains(is.Message, want) {
			return fmt.Errorf("it is %+v, want one with %q", is, want)
		}
		return nil
	})
	if !b.IsReady() {
		t.Errorf("the Broker is not ready: %+v", b.Status)
	}
}
