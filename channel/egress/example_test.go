package egress_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// This example sends an event to a busy subscriber, and asks the policy when to retry.
func Example() {
	subscriber := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "2")
		http.Error(w, "too much to do", http.StatusServiceUnavailable)
	}))
	defer subscriber.Close()
	client := egress.New(egress.Config{})
	defer client.Close()

	r := client.Send(context.Background(), &egress.Request{
		Target: &egress.Target{URL: subscriber.URL},
		Event:  &event.Event{SpecVersion: "1.0", ID: "1", Source: "/example", Type: "greeting"},
	}, egress.Binary, time.Minute)
	fmt.Printf("%d %q, again: %v, after %v\n", r.Status, r.Body, egress.Retryable(r), r.RetryAfter)

	limit := 10 * time.Second
	policy := egress.Policy{Retry: 3, Delay: time.Second, RetryAfterMax: &limit}
	fmt.Println(policy.Pause(1, r.RetryAfter) >= 2*time.Second)
	// Output:
	// 503 "too much to do\n", again: true, after 2s
	// true
}
