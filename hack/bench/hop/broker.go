package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/steps"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/workload"
)

// Constants for the report of `make bench-broker`.
const (
	brokerContenders = sidestepAlways + "," + sidestepNever + "," + brokerAlways + "," + brokerNever + "," +
		sidestepIngress + "," + brokerIngress + "," + brokerQueries + "," + channelFanOut + "," + brokerFanOut
	brokerSection = "bench-broker"
	brokerCommand = "make bench-broker"
)

const brokerMethod = `The same events, steps, generator and measurements as those of ` + "`make bench-hop`" + `. In a *cascade* each of the
five steps is a Trigger's: it wants what the one before it answers. *Ingress* is that of a Broker with 1,000
Triggers, of which one wants the events by type and source, and of one with 100 Triggers whose filters are
expressions, of which one is true. *Fan-out*: ten subscriptions of a channel, or ten Triggers, get each event;
it has arrived when the last of them has it.
`

const (
	fanOut       = 10
	manyTriggers = 1000
	manyQueries  = 100
)

// trigger is a Trigger of the measured Broker.
type trigger struct {
	name, filter, uri string
}

// brokerYAML returns the manifest of a Broker and its Triggers.
func brokerYAML(shortCircuit string, triggers []trigger) string {
	var y strings.Builder
	fmt.Fprintf(&y, `apiVersion: eventing.knative.dev/v1
kind: Broker
metadata: {name: %s, annotations: {sidestep.dev/short-circuit: %s}}
`, sequenceName, shortCircuit)
	for _, t := range triggers {
		fmt.Fprintf(&y, `---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: %s}
spec: {broker: %s, filters: [%s], subscriber: {uri: %q}}
`, t.name, sequenceName, t.filter, t.uri)
	}
	return y.String()
}

func wants(eventType string) string { return fmt.Sprintf("{exact: {type: %s}}", eventType) }

// startCascade starts Sidestep with a Broker, and a Trigger for each step.
func startCascade(shortCircuit string) func(context.Context, *bench, string, string) (*instance, error) {
	return func(ctx context.Context, b *bench, base, dir string) (*instance, error) {
		var triggers []trigger
		for step := 1; step <= workload.Steps; step++ {
			triggers = append(triggers, trigger{fmt.Sprint("step", step), wants(workload.Type(step - 1)), workload.StepURL(base, step)})
		}
		return startFlow(ctx, b, binaryDispatcher, dir, brokerYAML(shortCircuit, triggers))
	}
}

// startManyTriggers starts Sidestep with a Broker and n Triggers. Only one Trigger matches the events, and its step never responds.
func startManyTriggers(n int, filter func(i int) string) func(context.Context, *bench, string, string) (*instance, error) {
	return func(ctx context.Context, b *bench, base, dir string) (*instance, error) {
		triggers := make([]trigger, n)
		for i := range triggers {
			triggers[i] = trigger{fmt.Sprint("t", i), filter(i), base + "/hang"}
		}
		return startFlow(ctx, b, binaryDispatcher, dir, brokerYAML("Always", triggers))
	}
}

// typeOf returns the event type that Trigger i of n filters on. Only the middle Trigger matches the benchmark's events.
func typeOf(i, n int) string {
	if i == n/2 {
		return workload.Type(0)
	}
	return fmt.Sprint("other.", i)
}

func byTypeAndSource(i int) string {
	return wants(typeOf(i, manyTriggers)) + fmt.Sprintf(", {exact: {source: %q}}", workload.Source)
}

func byExpression(i int) string {
	return fmt.Sprintf(`{cesql: "type = '%s' AND source LIKE '%s%%'"}`, typeOf(i, manyQueries), workload.Source)
}

// startFanOut starts Sidestep with a Broker or a channel that delivers each event to ten subscribers.
func startFanOut(broker bool) func(context.Context, *bench, string, string) (*instance, error) {
	return func(ctx context.Context, b *bench, base, dir string) (*instance, error) {
		to := steps.EachURL(base, fanOut)
		if broker {
			triggers := make([]trigger, fanOut)
			for i := range triggers {
				triggers[i] = trigger{fmt.Sprint("t", i), wants(workload.Type(0)), to}
			}
			return startFlow(ctx, b, binaryDispatcher, dir, brokerYAML("Always", triggers))
		}
		y := fmt.Sprintf("apiVersion: messaging.sidestep.dev/v1alpha1\nkind: SidestepChannel\nmetadata: {name: %s}\n", sequenceName)
		for i := range fanOut {
			y += fmt.Sprintf(`---
apiVersion: messaging.knative.dev/v1
kind: Subscription
metadata: {name: s%d}
spec:
  channel: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, name: %s}
  subscriber: {uri: %q}
`, i, sequenceName, to)
		}
		return startFlow(ctx, b, binaryDispatcher, dir, y)
	}
}
