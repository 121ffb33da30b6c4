package egress

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// The network round-trip time must not include the step's processing time.
func TestTheWayThereIsKnownOfIdleConnections(t *testing.T) {
	t.Parallel()
	const work = 30 * time.Millisecond
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(work)
		w.WriteHeader(http.StatusAccepted)
	}))
	defer s.Close()
	c := New(Config{})
	defer c.Close()
	to := &Target{URL: s.URL}
	if d := c.RoundTrip(to); d != 0 {
		t.Errorf("before the first call it is %v", d)
	}
	for range 3 {
		r := &Request{Target: to, Event: &event.Event{SpecVersion: "1.0", ID: "1", Source: "/s", Type: "t"}}
		if res := c.Send(t.Context(), r, Binary, time.Minute); res.Err != nil {
			t.Fatal(res.Err)
		}
	}
	if d := c.RoundTrip(to); d <= 0 || d >= work {
		t.Errorf("the way there and back takes %v, want less than the %v that the step works", d, work)
	}
}
