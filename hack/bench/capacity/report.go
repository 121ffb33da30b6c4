package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/machine"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
)

// kind is one combination of benchmark parameters.
type kind struct {
	on, mode string
	steps    int
	size     int // bytes of data
}

func (k kind) String() string {
	return fmt.Sprintf("%s, %s, %d steps, %d KiB", k.on, k.mode, k.steps, k.size>>10)
}

func (k kind) compare(with kind) int {
	return cmp.Or(slices.Index(brokers, k.on)-slices.Index(brokers, with.on), cmp.Compare(k.mode, with.mode),
		cmp.Compare(k.steps, with.steps), cmp.Compare(k.size, with.size))
}

// measured maps each combination of benchmark parameters to its CPU costs, one for each round.
type measured map[kind][]cost

// report formats the results as a Markdown table. hack/capacity parses that table, and depends on its columns.
func (m measured) report(o options, on machine.Machine, others float64) string {
	var b strings.Builder
	fmt.Fprintf(&b, "`make bench-capacity` writes this section. Do not edit it.\n\n"+
		"Processor time of an event from its POST until the last step has it, in µs, while the machine is\n"+
		"busy. The steps answer with the event as it is; %d clients. Embedded, the store is a part of the\n"+
		"dispatcher.\n\n"+
		"| broker | mode | steps | KiB | dispatcher, µs/event | broker, µs/event | events/s |\n|---|---|---:|---:|---:|---:|---:|\n", clients)
	for _, k := range slices.SortedFunc(maps.Keys(m), kind.compare) {
		column := func(decimals int, of func(cost) float64) string {
			values := make([]float64, len(m[k]))
			for i, c := range m[k] {
				values[i] = of(c)
			}
			return stats.Summarize(values).Format(decimals)
		}
		store := "–"
		if k.on != embedded {
			store = column(0, func(c cost) float64 { return c.broker })
		}
		fmt.Fprintf(&b, "| %s | %s | %d | %d | %s | %s | %s |\n", k.on, k.mode, k.steps, k.size>>10,
			column(0, func(c cost) float64 { return c.dispatcher }), store, column(0, func(c cost) float64 { return c.rate }))
	}
	fmt.Fprintf(&b, "\n- Median (smallest–largest) of %d rounds, on %s.\n"+
		"- One broker node, no TLS.\n"+
		"- Part of all processor time that other programs used meanwhile: %.2f.\n", o.rounds, on, others)
	return b.String()
}
