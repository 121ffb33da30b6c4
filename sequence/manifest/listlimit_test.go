package manifest_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestMaxInFlightHoldsWhenTheFirstAddressIsRemoved(t *testing.T) {
	t.Parallel()
	entered, leave := make(chan struct{}), make(chan struct{})
	first := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { close(entered); <-leave }))
	second := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	client := egress.New(egress.Config{})
	defer first.Close()
	defer second.Close()
	defer client.Close()
	request := func(limit int, addresses string) *egress.Request {
		set, err := manifest.Parse("a.yaml", fmt.Appendf(nil, "%s\n---\n{apiVersion: v1, kind: Service, metadata: {name: bank, annotations: "+
			"{sidestep.dev/max-in-flight: '%d', sidestep.dev/address: '%s'}}}", sequenceWith("steps: ["+bankRef+"]"), limit, addresses))
		if err != nil {
			t.Fatal(err)
		}
		table, _, err := set.Table(manifest.TableOptions{UID: func(_, _, name string) string { return name }})
		if err != nil {
			t.Fatal(err)
		}
		return &egress.Request{Target: table.Channels[0].Subscriptions[0].Subscriber, PreferReply: true, Event: &event.Event{SpecVersion: "1.0", ID: "1", Source: "s", Type: "t"}}
	}
	isSent := func(r *egress.Request, wait time.Duration) bool {
		queue, cancel := context.WithTimeout(t.Context(), wait)
		defer cancel()
		r.Queue = queue
		return client.Send(t.Context(), r, egress.Binary, time.Minute).Err == nil
	}
	go isSent(request(1, first.URL+","+second.URL), time.Minute)
	<-entered
	for _, addresses := range []string{second.URL + "," + first.URL, second.URL} {
		if isSent(request(1, addresses), 20*time.Millisecond) {
			t.Errorf("a second call began with the addresses %s", addresses)
		}
	}
	if !isSent(request(2, second.URL), time.Minute) {
		t.Error("a higher limit admits no second call")
	}
	if close(leave); !isSent(request(1, second.URL), time.Minute) {
		t.Error("the first call has not freed its slot")
	}
}
