package main

import (
	"slices"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
)

// comparison names two contenders, and the measure by which they are compared.
type comparison struct {
	text        string
	measure     measure
	over, under string
}

func comparisons() []comparison {
	return []comparison{
		{"hop: Always / net/http loop", hopP50, sidestepAlways, netHTTP},
		{"throughput: Always / net/http loop", perSecond, sidestepAlways, netHTTP},
		{"hop: Never / raw JetStream loop", hopP50, sidestepNever, storeLoop},
		{"throughput: Never / raw JetStream loop", perSecond, sidestepNever, storeLoop},
		{"hop: in-memory channel / Always", hopP50, inMemory, sidestepAlways},
		{"throughput: Always / in-memory channel", perSecond, sidestepAlways, inMemory},
		{"ingress: raw publish in process / Sidestep", perSecond, storePublish, sidestepIngress},

		{"throughput: with deduplicate / without", perSecond, deduplicating, sidestepAlways},

		{"throughput: synced Never / in-memory channel", perSecond, syncedNever, inMemory},
		{"throughput: synced Always / in-memory channel", perSecond, syncedAlways, inMemory},

		{"hop: this build / the other, Always", hopP50, sidestepAlways, otherAlways},
		{"throughput: this build / the other, Always", perSecond, sidestepAlways, otherAlways},
		{"hop: this build / the other, Never", hopP50, sidestepNever, otherNever},
		{"throughput: this build / the other, Never", perSecond, sidestepNever, otherNever},
		{"ingress: this build / the other", perSecond, sidestepIngress, otherIngress},

		{"hop: cascade / Sequence, Always", hopP50, brokerAlways, sidestepAlways},
		{"hop: cascade / Sequence, Never", hopP50, brokerNever, sidestepNever},
		{"throughput: cascade / Sequence, Always", perSecond, brokerAlways, sidestepAlways},
		{"throughput: cascade / Sequence, Never", perSecond, brokerNever, sidestepNever},
		{"ingress: Broker with 1,000 Triggers / channel", perSecond, brokerIngress, sidestepIngress},
		{"ingress: Broker with 100 expressions / channel", perSecond, brokerQueries, sidestepIngress},
		{"fan-out to ten: Broker / channel", perSecond, brokerFanOut, channelFanOut},

		{"hop: Colocated / net/http loop", hopP50, colocated, netHTTP},
		{"throughput: Colocated / net/http loop", perSecond, colocated, netHTTP},
		{"hop: Colocated / direct chain", hopP50, colocated, direct},
		{"throughput: Colocated / direct chain", perSecond, colocated, direct},
		{"hop: in-memory channel / Colocated", hopP50, inMemory, colocated},
		{"throughput: Colocated / in-memory channel", perSecond, colocated, inMemory},
		{"hop: Colocated / fasthttp loop", hopP50, colocated, fastHTTP},
		{"throughput: Colocated / fasthttp loop", perSecond, colocated, fastHTTP},
		{"hop: Colocated / Always", hopP50, colocated, sidestepAlways},
		{"throughput: Colocated / Always", perSecond, colocated, sidestepAlways},
		{"CPU per sequence: Colocated / net/http loop", cpu, colocated, netHTTP},
		{"CPU per sequence: Colocated / Always", cpu, colocated, sidestepAlways},

		{"ingress: raw publish over loopback / Sidestep", perSecond, storeRemote, sidestepIngress},
		{"ingress: HTTP 202 after raw publish / Sidestep", perSecond, storeIngress, sidestepIngress},
		{"ingress: HTTP 202, nothing stored / Sidestep", perSecond, accept, sidestepIngress},
		{"ingress: raw publish in process / HTTP 202, nothing stored", perSecond, storePublish, accept},
		{"hop: Always / fasthttp loop", hopP50, sidestepAlways, fastHTTP},
		{"throughput: Always / fasthttp loop", perSecond, sidestepAlways, fastHTTP},
		{"hop: Always / direct chain", hopP50, sidestepAlways, direct},
		{"throughput: Always / direct chain", perSecond, sidestepAlways, direct},
		{"CPU per sequence: Always / net/http loop", cpu, sidestepAlways, netHTTP},
		{"CPU per sequence: Always / fasthttp loop", cpu, sidestepAlways, fastHTTP},
		{"CPU per sequence: Never / raw JetStream loop", cpu, sidestepNever, storeLoop},
		{"CPU per sequence: in-memory channel / Always", cpu, inMemory, sidestepAlways},
		{"CPU per event: Sidestep ingress / HTTP 202 after raw publish", cpu, sidestepIngress, storeIngress},
		{"hop: Never / Always", hopP50, sidestepNever, sidestepAlways},
		{"throughput: Always / Never", perSecond, sidestepAlways, sidestepNever},
	}
}

// outcome is the result of comparing two contenders: the ratio of their values, summarized over all rounds.
type outcome struct {
	comparison
	ratio stats.Summary
}

// outcomes returns the ratio for each comparison whose two contenders were both measured.
func (r *results) outcomes() []outcome {
	var out []outcome
	for _, c := range slices.Concat(comparisons(), diskComparisons(), tailComparisons(), backendComparisons(), orderComparisons()) {
		if r.has(c.over) && r.has(c.under) {
			ratios := stats.Ratios(r.values[key{c.over, c.measure}], r.values[key{c.under, c.measure}])
			out = append(out, outcome{c, stats.Summarize(ratios)})
		}
	}
	return out
}
