package main

import (
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// While the broker is down, the dispatcher keeps running and its ingress responds with 503 and Retry-After.
func TestKillingTheBrokerLosesNoAcceptedEvent(t *testing.T) {
	t.Parallel()
	eachMode(t, func(t *testing.T, mode string) {
		const events, clients = 3_000, 16
		b := brokertest.Start(t)
		r := newTrial(t)
		yaml := sequenceYAML(mode, patient, r.steps[:]...) + `---
apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep, namespace: knative-eventing}
data:
  backend: nats
  nats: "url: nats://` + b.Address + `"
`
		r.begin(t, yaml, "", scaled(events, 10*events), clients)
		kills := scaled(5, 30)
		for _, at := range r.moments(kills, r.events*9/10) {
			await.For(t, "events to be accepted", func() bool { return t.Failed() || int(r.count.Load()) >= at })
			b.Kill()
			// Before restarting the broker, wait until the outage has made ingress refuse an event.
			refused := r.refused.Load()
			await.For(t, "ingress to refuse an event", func() bool { return r.refused.Load() > refused || r.done() })
			accepted := r.count.Load()
			b.Restart(t)
			await.For(t, "ingress to accept again", func() bool { return r.count.Load() > accepted || r.done() })
		}
		awaitAll(t, r.sender, r.end)
		r.alive(t)
		t.Logf("%s: %d kills of the broker, %d events, %d posts refused, %d duplicates so far at the last step",
			mode, kills, r.events, r.refused.Load(), r.end.duplicates())
		if r.refused.Load() == 0 {
			t.Error("no post was refused, although the broker was dead")
		}
		if n := r.broken.Load(); n > 0 {
			t.Errorf("%d posts got no answer, although the dispatcher lived", n)
		}
	})
}
