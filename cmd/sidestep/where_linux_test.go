package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// troubledFlows defines flows whose steps hang, fail, return garbage, answer late, or reply with a new event.
const troubledFlows = `apiVersion: v1
kind: Service
metadata: {name: price, annotations: {sidestep.dev/address: "%[1]s"}}
---
apiVersion: v1
kind: Service
metadata: {name: charge, annotations: {sidestep.dev/address: "%[2]s"}}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: order}
spec:
  steps:
  - ref: {apiVersion: v1, kind: Service, name: price}
  - {ref: {apiVersion: v1, kind: Service, name: charge}, delivery: {timeout: PT10M}}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: refund}
spec:
  steps:
  - uri: %[1]s/own
  - {uri: %[1]s/fails, delivery: {retry: 0}}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: bill}
spec: {steps: [{uri: %[1]s/nonsense, delivery: {retry: 0}}, {uri: %[1]s/fails}]}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: ship}
spec: {steps: [{uri: %[1]s/hangs, delivery: {retry: 0, timeout: PT0.2S}}]}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: print}
spec: {steps: [{uri: %[1]s/fails, delivery: {retry: 5, backoffPolicy: linear, backoffDelay: PT1H}}]}
---
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata: {name: shop}
---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: invoice}
spec: {broker: shop, filter: {attributes: {type: order.paid}}, subscriber: {uri: %[1]s/fails}}
`

// An event's reported location and reason must be correct at steps that hang, fail, return garbage or answer late.
func TestWhereAnEventIsIsTrueAtEachMoment(t *testing.T) {
	if testing.Short() {
		t.Skip("builds two programs")
	}
	w := &session{t: t, dir: t.TempDir(), ports: make(map[string]string)}
	charge := make(chan struct{})
	steps := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/fails":
			rw.WriteHeader(http.StatusInternalServerError)
		case "/nonsense":
			rw.Header().Set("ce-id", "x")
		case "/hangs":
			_, _ = io.Copy(io.Discard, r.Body) // the server detects a disconnect only after the body is read
			<-r.Context().Done()
		case "/own":
			for name, value := range map[string]string{"specversion": "1.0", "id": "of-" + r.Header.Get("ce-id"), "source": "/own", "type": "own"} {
				rw.Header().Set("ce-"+name, value)
			}
		default:
			w.step(rw, r)
		}
	}))
	defer steps.Close()
	hanging := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		select {
		case <-charge:
		case <-r.Context().Done():
		}
	}))
	defer hanging.Close()
	w.run(fmt.Sprintf(troubledFlows, steps.URL, hanging.URL))
	base := w.url[:strings.LastIndexByte(w.url, '/')]
	send := func(to, id string, more ...string) {
		w.url = base + "/" + to
		w.postWith(id, "{}", more...)
	}

	send("order-kn-sequence-0", "order-1")
	w.until("is at charge since", "why order-1")
	w.types("why order-1")
	w.types("events order-1")
	// On a busy machine a call that is under way has first waited a millisecond or more, and the sum then shows that wait.
	transcript := strings.ReplaceAll(w.transcript.String(), " + waits TIME", "")
	w.transcript.Reset()
	w.transcript.WriteString(transcript)
	w.types("flows order")
	w.types("pause order charge")
	w.types("resume order charge")
	close(charge)
	w.until("is completed", "why order-1")

	send("refund-kn-sequence-0", "refund-1")
	w.until("is a dead letter", "why refund-1")
	w.types("why refund-1")
	send("bill-kn-sequence-0", "bill-1")
	w.until("is a dead letter", "why bill-1")
	w.types("why bill-1")
	send("ship-kn-sequence-0", "ship-1")
	w.until("is a dead letter", "why ship-1")
	w.types("why ship-1")
	w.types("dead list")

	send("print-kn-sequence-0", "print-1")
	w.until("next attempt", "why print-1")
	w.types("why print-1")
	due := time.Now().Add(49 * time.Hour).UTC().Format(time.RFC3339)
	send("print-kn-sequence-0", "later-1", "ce-deliverat", due)
	w.until(", in 49 h", "why later-1")

	send("shop-kn-broker", "paid-1")
	w.until("is completed", "why paid-1")
	w.types("why paid-1")
	w.types("why nobody")
	w.compare("where.txt")
}
