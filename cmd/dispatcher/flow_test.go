package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

// long reports whether SIDESTEP_LONG=1 is set, which makes the tests larger.
func long() bool { return os.Getenv("SIDESTEP_LONG") == "1" }

// scaled returns its second argument if SIDESTEP_LONG=1 is set, and otherwise n.
func scaled(n, more int) int {
	if long() {
		return more
	}
	return n
}

// seed returns SIDESTEP_SEED if it is set, and otherwise a new seed.
func seed(t testing.TB) uint64 {
	t.Helper()
	s := os.Getenv("SIDESTEP_SEED")
	if s == "" {
		return uint64(time.Now().UnixNano())
	}
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		t.Fatalf("SIDESTEP_SEED: %v", err)
	}
	return n
}

// eachMode runs f twice: with events passed directly from step to step ("Always"), and stored between steps ("Never").
func eachMode(t *testing.T, f func(t *testing.T, shortCircuit string)) {
	t.Helper()
	for _, mode := range []string{"Always", "Never"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			f(t, mode)
		})
	}
}

// sequenceYAML returns a Sequence of the steps. delivery is in YAML's flow style.
func sequenceYAML(shortCircuit, delivery string, steps ...*endpoint) string {
	var b strings.Builder
	fmt.Fprintf(&b, `apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: numbered}
spec:
  channelTemplate:
    apiVersion: messaging.sidestep.dev/v1alpha1
    kind: SidestepChannel
    spec: {shortCircuit: %s}
  steps:
`, shortCircuit)
	for _, s := range steps {
		fmt.Fprintf(&b, "    - uri: %s\n      delivery: {%s}\n", s.url(), delivery)
	}
	return b.String()
}

// trial is a Sequence of three steps in a dispatcher process, and the events
// that go through it.
type trial struct {
	*installation
	*sender
	steps [3]*endpoint
	calls *pulse // counts the calls of all steps
	end   *ledger
	dice  *dice
}

// patient is a retry policy that outlasts any step outage in these tests.
const patient = "retry: 50, backoffPolicy: linear, backoffDelay: PT0.1S"

// newTrial starts three healthy steps.
func newTrial(t *testing.T) *trial {
	t.Helper()
	r := &trial{calls: newPulse(), end: newLedger(), dice: newDice(t)}
	r.steps = [3]*endpoint{
		startEndpoint(t, forward(t, r.calls)),
		startEndpoint(t, forward(t, r.calls)),
		startEndpoint(t, collect(t, r.calls, r.end)),
	}
	return r
}

// begin starts the dispatcher and begins to send events.
func (r *trial) begin(t *testing.T, yaml, data string, events, clients int) {
	t.Helper()
	r.installation = install(t, yaml, data)
	r.sender = send(t, r.start(t), 0, events, clients)
}

// progress returns the number of accepted events plus the number that have reached the last step.
func (r *trial) progress() int { return int(r.count.Load()) + r.end.reached() }

// moments returns n random numbers below limit, in ascending order. Tests inject a fault when r.progress() reaches each number.
func (r *trial) moments(n, limit int) []int {
	m := make([]int, n)
	for i := range m {
		// Pick one value from each of n equal ranges, so that the values are spread out.
		m[i] = (i*limit + r.dice.roll(limit)) / n
	}
	return m
}
