package standalone

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// answers starts a subscriber for a Trigger. It replies with an event of type eventType, or with no event if that is "".
func (s *site) answers(name, eventType string) (url string) {
	s.t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.seen[name] = append(s.seen[name], r.Header.Get("ce-id"))
		s.mu.Unlock()
		if eventType == "" {
			w.WriteHeader(http.StatusAccepted)
			return
		}
		for _, h := range []string{"ce-id", "ce-source", "ce-specversion"} {
			w.Header().Set(h, r.Header.Get(h))
		}
		w.Header().Set("ce-type", eventType)
	}))
	s.t.Cleanup(server.Close)
	return server.URL
}

func triggerYAML(name, filter, url string) string {
	return fmt.Sprintf("---\napiVersion: eventing.knative.dev/v1\nkind: Trigger\nmetadata: {name: %s}\n"+
		"spec: {broker: shop, filter: {attributes: {type: %s}}, subscriber: {uri: %q}}\n", name, filter, url)
}

const brokerYAML = "apiVersion: eventing.knative.dev/v1\nkind: Broker\nmetadata: {name: shop}\n"

func TestABrokerRunsFromFilesAndFollowsEdits(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	order := triggerYAML("order", "t", s.answers("order", "paid"))
	ship := triggerYAML("ship", "paid", s.answers("ship", ""))
	s.write("shop.yaml", brokerYAML+order+ship)
	r := s.start()
	const path = "/default/shop-kn-broker"
	if want := "broker default/shop  " + r.base + path + "\n"; r.stdout.String() != want {
		t.Errorf("printed %q, want %q", r.stdout, want)
	}
	r.accept(path, "1")
	s.wantDelivered("order", "1")
	s.wantDelivered("ship", "1")
	if got := r.post("/default/order-kn-trigger", "x"); got != http.StatusNotFound {
		t.Errorf("a Trigger's channel answers %d to events from outside, want 404", got)
	}

	// Add a second Trigger for "paid" events, and remove the Trigger for orders.
	s.write("shop.yaml", brokerYAML+ship+triggerYAML("thank", "paid", s.answers("thank", "")))
	r.applied(1)
	r.accept(path, "2")
	await.For(t, "the order that nobody wants to be counted", func() bool {
		return r.metric(`sidestep_unwanted_events_total{channel="shop-kn-broker",namespace="default"} 1`)
	})

	// Change the filters of the existing Triggers.
	s.write("shop.yaml", brokerYAML+triggerYAML("ship", "t", s.answers("ship", ""))+triggerYAML("thank", "t", s.answers("thank", "")))
	r.applied(2)
	r.accept(path, "3")
	s.wantDelivered("ship", "3")
	s.wantDelivered("thank", "3")

	for step, want := range map[string]string{"order": "1", "ship": "13", "thank": "3"} {
		got := s.got(step)
		for _, id := range want {
			if got[string(id)] != 1 {
				t.Errorf("%s got event %c %d times, want once", step, id, got[string(id)])
			}
		}
		if len(got) != len(want) {
			t.Errorf("%s got %v, want %s", step, got, want)
		}
	}
}
