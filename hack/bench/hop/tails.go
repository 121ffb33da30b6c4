package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/generate"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/steps"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/workload"
)

// Constants for the report of `make bench-tails`.
const (
	tailsPrefix  = "tails-" // prefix of the contenders' names
	tailsSection = "bench-tails"
	tailsCommand = "make bench-tails"
)

const tailsMethod = `The events, steps and generator of ` + "`make bench-hop`" + `, without syncs. Events are posted on a schedule, whatever comes
back, and each is timed from when it was due until the last step has it. The rate is half the capacity, which is measured
first with 32 events in flight. A *burst* is 1,000 events that are due at once, from 64 clients; its *pause* is the longest
time in which none arrives. *PerKey* has 256 keys. The *join* is a Parallel of two branches. With *answers* each sender
waits for the flow's answer.
`

const (
	tailsInMemory = "tails-inmemory"
	// A burst counts as stalled if no event arrives for this many milliseconds.
	stalled = 300
	// The numbers of clients for the fixed-rate load and for bursts. openClients is high enough that no event waits for a client.
	openClients, burstClients = 256, 64
)

// tailCase describes one contender of `make bench-tails`.
type tailCase struct {
	contender
	variety generate.Variety
	// moreBursts runs extra bursts to catch rare stalls. atInMemory sends events at the same rate as for Knative's in-memory channel.
	moreBursts, atInMemory bool
}

func tailContenders() (all []contender) {
	plain := startSequence(binaryDispatcher, "Always")
	for _, t := range []tailCase{
		{contender: contender{name: tailsInMemory, title: "in-memory channel", binary: binaryInMemory, start: startInMemory}},
		{contender: contender{name: "tails-beside", title: "Always, at that channel's rate", start: plain}, atInMemory: true},
		{contender: contender{name: "tails-always", title: "Always", start: plain}},
		{contender: contender{name: "tails-never", title: "Never", start: startSequence(binaryDispatcher, "Never")}},
		{contender: contender{name: "tails-key", title: "PerKey", start: startSequence(binaryDispatcher, "Always, ordering: PerKey")}, variety: generate.Variety{Keys: 256}},
		{contender: contender{name: "tails-pod", title: "Colocated", also: binarySidecar, start: startColocated}, moreBursts: true},
		{contender: contender{name: "tails-broker", title: "Broker", start: startCascade("Always")}},
		{contender: contender{name: "tails-join", title: "join", start: startJoin}},
		{contender: contender{name: "tails-answers", title: "answers", start: plain}, variety: generate.Variety{Prefer: "wait=30"}},
	} {
		c := t.contender
		if c.binary == "" {
			c.binary = binaryDispatcher
		}
		c.apart, c.measure = true, t.measure
		all = append(all, c)
	}
	return all
}

func tailComparisons() []comparison {
	return []comparison{{"p99.9 at half the in-memory channel's capacity: Always / that channel", wayP999, "tails-beside", tailsInMemory}}
}

func rateColumns() []column {
	return []column{{"events/s", rate, 0}, {"p50", wayP50, 1}, {"p99", wayP99, 1}, {"p99.9", wayP999, 1}, {"maximum", wayMax, 1}}
}

func burstColumns() []column {
	return []column{
		{"p50", "burst " + wayP50, 0},
		{"p99", "burst " + wayP99, 0},
		{"p99.9", "burst " + wayP999, 0},
		{"maximum", "burst " + wayMax, 0},
		{"longest pause", pause, 0},
		{"bursts", bursts, 0},
		{fmt.Sprintf("with a pause over %d ms", stalled), stalls, 0},
	}
}

func (t tailCase) measure(ctx context.Context, b *bench, dir string) (sample, error) {
	p, err := b.startPair(ctx, t.contender, dir)
	if err != nil {
		return nil, err
	}
	defer p.stop()
	p.gen.Vary(t.variety)
	s, err := t.atHalf(ctx, b, p)
	if err == nil && !t.atInMemory {
		err = t.inBursts(ctx, b, p, s)
	}
	if err == nil && p.check != nil {
		err = p.check(ctx)
	}
	return s, p.explain(err)
}

func (t tailCase) atHalf(ctx context.Context, b *bench, p *pair) (sample, error) {
	if err := p.warm(ctx, b.loads); err != nil {
		return nil, err
	}
	s, err := p.throughput(ctx, b.loads.brief)
	if err != nil {
		return nil, err
	}
	if s[rate] = s[perSecond] / 2; t.name == tailsInMemory {
		b.inMemoryRate = s[rate]
	} else if t.atInMemory && b.inMemoryRate > 0 {
		s[rate] = b.inMemoryRate
	}
	timings, err := p.gen.Open(ctx, generate.Schedule{Events: b.loads.scheduled, PerSecond: s[rate], Clients: openClients})
	s.ways("", timings.Way)
	return s, err
}

// throughput runs one closed-loop load, and measures its rate and cost.
func (p *pair) throughput(ctx context.Context, l generate.Load) (s sample, err error) {
	if p.before, err = p.used(ctx); err == nil {
		p.load, err = p.gen.Closed(ctx, l)
	}
	if err == nil {
		p.after, err = p.used(ctx)
	}
	if err != nil {
		return nil, err
	}
	return p.cost()
}

func (t tailCase) inBursts(ctx context.Context, b *bench, p *pair, s sample) error {
	n := b.loads.bursts
	if t.moreBursts {
		n *= 10
	}
	var ways []float64
	s[bursts], s[stalls] = float64(n), 0
	for range n {
		timings, err := p.gen.Open(ctx, generate.Schedule{Events: b.loads.burst, Clients: burstClients})
		if err != nil {
			return err
		}
		ways = append(ways, timings.Way...)
		if s[pause] = max(s[pause], timings.Pause/1e3); timings.Pause/1e3 > stalled {
			s[stalls]++
		}
	}
	s.ways("burst ", ways)
	return nil
}

// ways adds quantiles of the end-to-end latencies to the sample, converted from microseconds to milliseconds.
func (s sample) ways(prefix measure, micros []float64) {
	slices.Sort(micros)
	for m, q := range map[measure]float64{wayP50: 0.5, wayP99: 0.99, wayP999: 0.999, wayMax: 1} {
		s[prefix+m] = stats.Quantile(micros, q) / 1e3
	}
}

// startJoin starts Sidestep with a Parallel whose two branches are joined.
func startJoin(ctx context.Context, b *bench, base, dir string) (*instance, error) {
	return startFlow(ctx, b, binaryDispatcher, dir, fmt.Sprintf(`apiVersion: flows.knative.dev/v1
kind: Parallel
metadata: {name: %s}
spec:
  channelTemplate:
    apiVersion: messaging.sidestep.dev/v1alpha1
    kind: SidestepChannel
    spec: {join: {within: 1h}}
  reply: {uri: %q}
  branches:
%s`, sequenceName, steps.JoinedURL(base), strings.Repeat(fmt.Sprintf("  - subscriber: {uri: %q}\n", workload.StepURL(base, 1)), 2)))
}
