package main

import (
	"fmt"
	"net/http"
	"testing"
)

// This test kills the dispatcher while events pass through a Broker's Triggers:
//
//	          +--> work --> finish --> ledger
//	Broker ---+
//	          +--> audit --> ledger
func TestKillingTheDispatcherOfABrokerLosesNoAcceptedEvent(t *testing.T) {
	t.Parallel()
	eachMode(t, func(t *testing.T, mode string) {
		const events, clients = 10_000, 32
		r := newTrial(t)
		audited := newLedger()
		audit := startEndpoint(t, collect(t, r.calls, audited))
		r.steps[0] = startEndpoint(t, as("done", forward(t, r.calls)))
		r.begin(t, brokerYAML(mode,
			trigger{"work", "numbered", r.steps[0]}, trigger{"audit", "numbered", audit}, trigger{"finish", "done", r.steps[2]},
		), "", scaled(events, 10*events), clients)
		k := r.killAtRandom(t, scaled(10, 60))
		awaitAll(t, r.sender, r.end)
		awaitAll(t, r.sender, audited)
		r.alive(t)
		t.Logf("%s: %d kills, %d events, %.0f events/s accepted, %d duplicates at the end of the cascade and %d beside it",
			mode, k.kills, r.events, r.rate(), r.end.duplicates(), audited.duplicates())
	})
}

// as wraps a step so that its replies have the given event type.
func as(eventType string, step http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set("Ce-Type", eventType)
		step.ServeHTTP(w, r)
	})
}

type trigger struct {
	name, wants string
	step        *endpoint
}

func brokerYAML(shortCircuit string, triggers ...trigger) string {
	yaml := fmt.Sprintf(`apiVersion: eventing.knative.dev/v1
kind: Broker
metadata:
  name: numbered
  annotations: {sidestep.dev/short-circuit: %s}
`, shortCircuit)
	for _, t := range triggers {
		yaml += fmt.Sprintf(`---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: %s}
spec:
  broker: numbered
  filter: {attributes: {type: %s}}
  subscriber: {uri: "%s"}
  delivery: {%s}
`, t.name, t.wants, t.step.url(), patient)
	}
	return yaml
}
