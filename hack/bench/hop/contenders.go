package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/store"
)

// The contenders' names.
const (
	netHTTP         = "nethttp"
	fastHTTP        = "fasthttp"
	direct          = "direct"
	inMemory        = "inmemory"
	storeLoop       = "store-loop"
	sidestepAlways  = "sidestep-always"
	sidestepNever   = "sidestep-never"
	colocated       = "sidestep-colocated"
	deduplicating   = "sidestep-deduplicate"
	accept          = "accept"
	storePublish    = "store-publish"
	storeRemote     = "store-remote"
	storeIngress    = "store-ingress"
	sidestepIngress = "sidestep-ingress"

	// Contenders that use a Broker. The last one is a plain channel, as a baseline for the Broker's fan-out.
	brokerAlways  = "broker-always"
	brokerNever   = "broker-never"
	brokerIngress = "broker-ingress"
	brokerQueries = "broker-queries"
	brokerFanOut  = "broker-fan-out"
	channelFanOut = "channel-fan-out"

	// Sidestep with a store that syncs each write to disk.
	syncedAlways = "synced-always"
	syncedNever  = "synced-never"

	// The other build of Sidestep, passed with -against.
	otherAlways  = "other-always"
	otherNever   = "other-never"
	otherIngress = "other-ingress"
)

// Contenders of the same class are compared with each other.
const (
	classAlways  = "always"
	classNever   = "never"
	classIngress = "ingress"
	classFanOut  = "fan-out"
)

// measure names one metric of a sample.
type measure string

const (
	hopP50    measure = "hop p50"       // microseconds
	hopP99    measure = "hop p99"       // microseconds
	perSecond measure = "per second"    // completed sequences; in the ingress benchmark, accepted events
	answerP50 measure = "answer p50"    // microseconds until a POST is answered
	answerP99 measure = "answer p99"    // microseconds until a POST is answered
	cpu       measure = "cpu"           // the contender's CPU time per sequence or event, in microseconds
	cpuAll    measure = "cpu and steps" // like cpu, but including the steps' process
	peakRSS   measure = "peak rss"      // MiB
	allocs    measure = "allocations"   // per sequence or event
	syncs     measure = "syncs"         // per sequence
	writes    measure = "writes"        // messages that the backend stored, per sequence
	restCPU   measure = "cpu at rest"   // milliseconds per second

	rate    measure = "rate"      // scheduled events per second
	wayP50  measure = "way p50"   // milliseconds from an event's scheduled time until it reaches the last step
	wayP99  measure = "way p99"   // milliseconds
	wayP999 measure = "way p99.9" // milliseconds
	wayMax  measure = "way max"   // milliseconds
	pause   measure = "pause"     // longest gap between arrivals in a burst, in milliseconds
	bursts  measure = "bursts"
	stalls  measure = "stalls" // bursts with a long pause
)

// sample holds one contender's metrics from one round. Metrics that were not measured are absent.
type sample map[measure]float64

// contender is one of the implementations that the benchmark compares.
type contender struct {
	name  string
	title string
	// ingress limits the measurement to accepting events, up to the 202 response.
	ingress bool
	// binary is the program to build; "" means the running program itself. Some contenders also need a second program.
	binary, also binary
	// apart leaves the contender out of the default run; it must be selected explicitly.
	apart bool
	// class groups comparable contenders. With -against, -broker or -turns, a class's members run together and get the load in turns.
	class string
	// arrivals disables timing from step to step, for flows whose events go to a single step, or to several in parallel.
	arrivals bool
	// clients, if not 0, replaces the usual number of events in flight.
	clients int
	// start starts the contender. steps is the base URL of the steps, and dir is an empty directory for its files.
	start func(ctx context.Context, b *bench, steps, dir string) (*instance, error)
	// measure replaces the standard measurement, for a contender that is not an HTTP server.
	measure func(ctx context.Context, b *bench, dir string) (sample, error)
}

// contenders returns all contenders, in the order of the report.
func contenders() []contender {
	return slices.Concat(hopContenders(), diskContenders(), tailContenders(), backendContenders(), orderContenders())
}

func hopContenders() []contender {
	return []contender{
		{name: netHTTP, title: "net/http loop", class: classAlways, start: roleBefore(roleNetHTTP)},
		{name: fastHTTP, title: "fasthttp loop", start: roleBefore(roleFastHTTP)},
		{name: direct, title: "direct chain", start: startDirect},
		{name: inMemory, title: "in-memory channel", binary: binaryInMemory, start: startInMemory},
		{name: storeLoop, title: "raw JetStream loop", start: roleBefore(roleStoreLoop)},
		{name: sidestepAlways, title: "Sidestep Always", class: classAlways, binary: binaryDispatcher, start: startSequence(binaryDispatcher, "Always")},
		{name: sidestepNever, title: "Sidestep Never", class: classNever, binary: binaryDispatcher, start: startSequence(binaryDispatcher, "Never")},

		{name: deduplicating, title: "Always, with deduplicate", apart: true, binary: binaryDispatcher, start: startSequence(binaryDispatcher, "Always, deduplicate: 24h")},
		{name: colocated, title: "Sidestep Colocated", apart: true, binary: binaryDispatcher, also: binarySidecar, start: startColocated},

		{name: accept, title: "HTTP 202, nothing stored", ingress: true, start: roleBefore(roleAccept)},
		{name: storePublish, title: "raw publish, in process", ingress: true, measure: measurePublish},
		{name: storeRemote, title: "raw publish, over loopback", ingress: true, measure: measureRemote},
		{name: storeIngress, title: "HTTP 202 after raw publish", ingress: true, start: roleBefore(roleStoreIngress)},
		{name: sidestepIngress, title: "Sidestep ingress", class: classIngress, ingress: true, binary: binaryDispatcher, start: startHanging(binaryDispatcher)},

		{name: brokerAlways, title: "cascade, Always", class: classAlways, apart: true, binary: binaryDispatcher, start: startCascade("Always")},
		{name: brokerNever, title: "cascade, Never", class: classNever, apart: true, binary: binaryDispatcher, start: startCascade("Never")},
		{name: channelFanOut, title: "channel, ten subscriptions", class: classFanOut, apart: true, arrivals: true, binary: binaryDispatcher, start: startFanOut(false)},
		{name: brokerFanOut, title: "Broker, ten Triggers", class: classFanOut, apart: true, arrivals: true, binary: binaryDispatcher, start: startFanOut(true)},
		{name: brokerIngress, title: "Broker, 1,000 Triggers", class: classIngress, apart: true, ingress: true, binary: binaryDispatcher, start: startManyTriggers(manyTriggers, byTypeAndSource)},
		{name: brokerQueries, title: "Broker, 100 expressions", class: classIngress, apart: true, ingress: true, binary: binaryDispatcher, start: startManyTriggers(manyQueries, byExpression)},

		{name: syncedAlways, title: "Always, each write synced", apart: true, binary: binaryDispatcher, start: startConfigured("Always", allSteps, syncedStore)},
		{name: syncedNever, title: "Never, each write synced", apart: true, binary: binaryDispatcher, start: startConfigured("Never", allSteps, syncedStore)},

		{name: otherAlways, title: "the other build, Always", class: classAlways, apart: true, binary: binaryOther, start: startSequence(binaryOther, "Always")},
		{name: otherNever, title: "the other build, Never", class: classNever, apart: true, binary: binaryOther, start: startSequence(binaryOther, "Never")},
		{name: otherIngress, title: "the other build, ingress", class: classIngress, apart: true, ingress: true, binary: binaryOther, start: startHanging(binaryOther)},
	}
}

// storeTransport is how the raw JetStream contenders connect to their embedded server.
const storeTransport = store.InProcess

func names(all []contender) []string {
	out := make([]string, 0, len(all))
	for _, c := range all {
		out = append(out, c.name)
	}
	return out
}

// choose returns the contenders in a comma-separated list of names, in report order. An empty list selects the default set.
func choose(list string) ([]contender, error) {
	all := contenders()
	if list == "" {
		return slices.DeleteFunc(all, func(c contender) bool { return c.apart }), nil
	}
	wanted := strings.Split(list, ",")
	for _, name := range wanted {
		if !slices.Contains(names(all), name) {
			return nil, fmt.Errorf("no contender is called %q: want some of %s", name, strings.Join(names(all), ","))
		}
	}
	return slices.DeleteFunc(all, func(c contender) bool { return !slices.Contains(wanted, c.name) }), nil
}
