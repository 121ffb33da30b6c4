package main

import (
	"fmt"
	"strings"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
)

const sectionName = "bench-cascade"

func (r *results) report(on string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Measured by `make bench-cascade`.\n\n"+
		"Five Triggers that follow one another, on the cluster of `hack/cluster`: events of 1 KiB, one at a time, with default settings. "+
		"The steps are one pod. A *hop* is the time\nfrom one step's handler to that of the next. InMemoryChannel keeps nothing; Sidestep has stored the event before it answers 202.\n\n"+
		"| | MTChannelBasedBroker on InMemoryChannel | Sidestep | ratio |\n|---|---:|---:|---:|\n")
	for _, row := range []struct {
		what     string
		values   map[string][]float64
		unit     float64
		decimals int
	}{
		{"hop p50, µs", r.hop, 1, 0},
		{"from the POST to the last step, p50, ms", r.way, 1000, 1},
		{"the same, p99, ms", r.worst, 1000, 1},
	} {
		ratios := stats.Ratios(row.values[theirs], row.values[ours])
		fmt.Fprintf(&b, "| %s | %s | %s | %s |\n", row.what,
			stats.Summarize(in(row.unit, row.values[theirs])).Format(row.decimals),
			stats.Summarize(in(row.unit, row.values[ours])).Format(row.decimals), stats.Summarize(ratios).Format(2))
	}
	fmt.Fprintf(&b, "\n- Measured on %s. Rounds: %d, each with %d events to both Brokers, in a shuffled order.\n", on, r.rounds, r.events)
	return b.String()
}

func in(unit float64, values []float64) []float64 {
	all := make([]float64, len(values))
	for i, v := range values {
		all[i] = v / unit
	}
	return all
}
