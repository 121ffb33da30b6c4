package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/generate"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/steps"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Constants for `make bench-order`. docs/speed/performance.md has its method and figures.
const (
	orderPrefix = "order-" // prefix of the contenders' names

	unordered   = "Always"
	perKey      = "Always, ordering: PerKey"
	partitioned = perKey + ", partitions: 4"

	manyKeys = 1000
	// balanceTime is how long two dispatchers get to share the partitions.
	balanceTime = 10 * time.Second
)

type starter = func(ctx context.Context, b *bench, base, dir string) (*instance, error)

func orderContenders() (all []contender) {
	for _, build := range []struct {
		binary      binary
		name, title string
	}{{binaryDispatcher, "", ""}, {binaryOther, "other-", "the other build, "}} {
		for _, c := range []contender{
			{name: "none", title: "unordered", class: "keys", start: keyed(manyKeys, startSynced(build.binary, unordered, allSteps))},
			{name: "keys", title: "1,000 keys", class: "keys", start: keyed(manyKeys, startSynced(build.binary, perKey, allSteps))},
			{name: "two", title: "two dispatchers", start: keyed(manyKeys, startTwo(build.binary))},
			{name: "slow", title: "one key, slow steps", arrivals: true, start: keyed(1, startSynced(build.binary, perKey, slowSteps))},
		} {
			c.name, c.title, c.binary, c.also = build.name+c.name, build.title+c.title, build.binary, binaryDispatcher
			all = append(all, c)
		}
	}
	// The contenders on Kafka take no short turns, which would be unfair to a peer that polls.
	for _, clients := range []int{32, 256} {
		for _, c := range []contender{
			{name: "kafka", title: "on Kafka", binary: binaryDispatcher, start: startOnKafka(partitioned)},
			{name: "peer", title: "the peer", start: startPeer},
		} {
			c.name, c.title = fmt.Sprint(c.name, "-", clients), fmt.Sprintf("%s, %d in flight", c.title, clients)
			c.clients, c.start = clients, keyed(manyKeys, c.start)
			all = append(all, c)
		}
	}
	all = append(all,
		contender{name: "rest-none", title: "unordered flows at rest", binary: binaryDispatcher, measure: measureRest(unordered)},
		contender{name: "rest", title: "ordered flows at rest", binary: binaryDispatcher, measure: measureRest(perKey)})
	for i := range all {
		all[i].name, all[i].apart = orderPrefix+all[i].name, true
	}
	return all
}

// orderContenders leaves out the contenders that need a flag which is not set.
func (o options) orderContenders() []contender {
	return slices.DeleteFunc(orderContenders(), func(c contender) bool {
		return c.binary == binaryOther && o.against == "" ||
			strings.HasPrefix(c.name, "order-kafka") && o.kafka == "" ||
			strings.HasPrefix(c.name, "order-peer") && o.peer == ""
	})
}

func orderComparisons() []comparison {
	return []comparison{
		{"hop: 1,000 keys / unordered", hopP50, "order-keys", "order-none"},
		{"throughput: 1,000 keys / unordered", perSecond, "order-keys", "order-none"},
		{"hop, the other build: 1,000 keys / unordered", hopP50, "order-other-keys", "order-other-none"},
		{"throughput, the other build: 1,000 keys / unordered", perSecond, "order-other-keys", "order-other-none"},
		{"hop, unordered: this / the other build", hopP50, "order-none", "order-other-none"},
		{"throughput, unordered: this / the other build", perSecond, "order-none", "order-other-none"},
		{"throughput of two dispatchers: this / the other build", perSecond, "order-two", "order-other-two"},
		{"throughput of one key: this / the other build", perSecond, "order-slow", "order-other-slow"},
		{"hop: on Kafka / the peer", hopP50, "order-kafka-32", "order-peer-32"},
		{"throughput, 32 in flight: on Kafka / the peer", perSecond, "order-kafka-32", "order-peer-32"},
		{"throughput, 256 in flight: on Kafka / the peer", perSecond, "order-kafka-256", "order-peer-256"},
		{"CPU at rest: ordered / unordered", restCPU, "order-rest", "order-rest-none"},
	}
}

func orderColumns() []column {
	return []column{
		{"hop p50, µs", hopP50, 0},
		{"events/s", perSecond, 1},
		{"CPU/event, µs", cpu, 0},
		{"writes/event", writes, 2},
		{"CPU at rest, ms/s", restCPU, 1},
		{"peak RSS, MiB", peakRSS, 0},
	}
}

// keyed gives a contender's events that many keys.
func keyed(keys uint32, start starter) starter {
	return func(ctx context.Context, b *bench, base, dir string) (*instance, error) {
		i, err := start(ctx, b, base, dir)
		if err == nil {
			i.variety.Keys = keys
		}
		return i, err
	}
}

func slowSteps(base string) []string { return allSteps(base + steps.SlowPath) }

func startSynced(build binary, spec string, uris func(base string) []string) starter {
	return func(ctx context.Context, b *bench, base, dir string) (*instance, error) {
		return startFlow(ctx, b, build, dir, sequenceYAML(spec, uris(base))+configYAML(syncedStore))
	}
}

var errNotShared = errors.New("one of the two dispatchers delivered nothing")

// startTwo starts two dispatchers that share an ordered Sequence on sidestep-store. Events are posted to the first dispatcher.
func startTwo(build binary) starter {
	return func(ctx context.Context, b *bench, base, dir string) (_ *instance, err error) {
		children, setting, err := startServers(ctx, b, dir, 1, false)
		defer func() {
			if err != nil {
				stopAll(children)
			}
		}()
		if err != nil {
			return nil, err
		}
		key := filepath.Join(dir, "key")
		if err := os.WriteFile(key, []byte(base64.RawURLEncoding.EncodeToString([]byte(rand.Text() + rand.Text())[:32])), 0o600); err != nil {
			return nil, fmt.Errorf("write the common key: %w", err)
		}
		yaml := sequenceYAML(partitioned, allSteps(base)) + configYAML(fmt.Sprintf(`%s, claim-check: "store: file://%s/payloads"`, setting, dir))
		var both [2]*instance
		for n := range both {
			own, err := os.MkdirTemp(dir, "dispatcher")
			if err != nil {
				return nil, fmt.Errorf("make a dispatcher's folder: %w", err)
			}
			if both[n], err = startFlow(ctx, b, build, own, yaml, "--key", key); err != nil {
				return nil, err
			}
			children = append(children, both[n].child)
		}
		sleep.For(ctx, balanceTime)
		first, server := both[0], children[0]
		first.beside = append(first.beside, server, both[1].child)
		first.writes = func(ctx context.Context) (uint64, error) { return countWrites(ctx, server, dir) }
		first.check = func(ctx context.Context) error {
			for _, i := range both {
				if metrics, err := fetch(ctx, "http://"+i.admin+"/metrics"); !strings.Contains(string(metrics), "sidestep_hops_total{") {
					return errors.Join(errNotShared, err)
				}
			}
			return nil
		}
		return first, nil
	}
}

// measureRest measures a dispatcher whose many flows have each carried one event, and get no more. Its store does not sync, which
// is when unordered flows cost least.
func measureRest(spec string) func(context.Context, *bench, string) (sample, error) {
	start := func(ctx context.Context, b *bench, base, dir string) (*instance, error) {
		i, err := startFlow(ctx, b, binaryDispatcher, dir, manyFlowsYAML(b.loads.restingFlows, spec, base))
		if err == nil {
			i.postToFlows(b.loads.restingFlows)
			go func() { _, _ = io.Copy(io.Discard, i.child.Stdout) }() // the flows' addresses would fill the pipe
		}
		return i, err
	}
	return func(ctx context.Context, b *bench, dir string) (sample, error) {
		p, err := b.startPair(ctx, contender{start: keyed(manyKeys, start)}, dir)
		if err != nil {
			return nil, err
		}
		defer p.stop()
		if _, err := p.gen.Closed(ctx, generate.Load{Clients: 8, For: time.Hour, Most: b.loads.restingFlows}); err != nil {
			return nil, p.explain(err)
		}
		sleep.For(ctx, b.loads.rest/4)
		before, errBefore := p.child.CPU()
		sleep.For(ctx, b.loads.rest)
		after, errAfter := p.child.CPU()
		rss, err := p.child.PeakRSS()
		return sample{restCPU: 1000 * float64(after-before) / float64(b.loads.rest), peakRSS: float64(rss) / (1 << 20)}, errors.Join(errBefore, errAfter, err)
	}
}
