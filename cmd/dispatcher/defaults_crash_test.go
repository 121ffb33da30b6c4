package main

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// defaultSequenceYAML returns a Sequence that sets only the steps' addresses.
func defaultSequenceYAML(steps ...*endpoint) string {
	var b strings.Builder
	b.WriteString(`apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: numbered}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps:
`)
	for _, s := range steps {
		fmt.Fprintf(&b, "    - uri: %s\n", s.url())
	}
	return b.String()
}

// Only the backend is configured. The test repeatedly kills the dispatcher, stops each step for a while, and moves the logs to
// another backend and back. Every event that got a 202 must reach the last step. SIDESTEP_LONG=1 sends a million events.
func TestWithNothingConfiguredNoAcceptedEventIsLost(t *testing.T) {
	t.Parallel()
	const events, clients = 10_000, 32
	nats := startNATS(t)
	r := newTrial(t)
	flow := defaultSequenceYAML(r.steps[:]...)
	r.begin(t, flow, "", scaled(events, 100*events), clients)
	away := []func(){r.moveAtRandom(t, flow, scaled(2, 20), nats.config, embeddedConfig)}
	for _, s := range r.steps {
		away = append(away, r.restartAtRandom(t, s, scaled(2, 25)))
	}
	k := r.killAtRandom(t, scaled(5, 75))
	for _, over := range away {
		over()
	}
	awaitAll(t, r.sender, r.end)
	r.alive(t)
	await.For(t, "the logs to be on the last backend", func() bool { return r.home(t, "embedded") })
	t.Logf("%d kills, %d events, %.0f events/s accepted, %d posts refused and %d without an answer, %d came twice or more",
		k.kills, r.events, r.rate(), r.refused.Load(), r.broken.Load(), r.end.duplicates())
}

// moveAtRandom rewrites the flow's file n times in the background, cycling through backends. The returned function waits for the
// last rewrite.
func (r *trial) moveAtRandom(t *testing.T, flow string, n int, backends ...string) (wait func()) {
	t.Helper()
	var running sync.WaitGroup
	running.Go(func() {
		for i, at := range r.moments(n, r.events) {
			for r.progress() < at && !t.Failed() {
				time.Sleep(5 * time.Millisecond)
			}
			r.configure(t, flow+configYAML(backends[i%len(backends)]))
		}
	})
	return running.Wait
}
