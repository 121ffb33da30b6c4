package main

import (
	"fmt"
	"math"
	"strings"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
)

const sectionName = "bench-talk"

const method = "`make bench-talk` writes this section. Do not edit it.\n\n" +
	`Five steps on the cluster of ` + "`hack/cluster`" + `, called in four ways: as Services that call each other, as Knative Services that do, and by a
Sequence over either, with Knative's InMemoryChannel and with SidestepChannel, all with default settings and one event at a time. Each step
is a pod that reads the whole event, and then sends one as large. The *whole way* lasts from the beginning of the POST until the last step has
read it all; a *hop* from when a step begins to send until the next step has. InMemoryChannel keeps nothing; Sidestep has
stored the event before it answers 202. One pod of each Knative Service always runs. *All in one*: the steps are containers of one Knative
Service, beside Sidestep's sidecar.

![the whole way, by size of the payload](perf-talk-way.svg)

![a hop, by size of the payload](perf-talk-hop.svg)

`

// confidence is the level of the reported confidence intervals.
const confidence = 0.95

func (r *results) report(on string) string {
	var b strings.Builder
	switch {
	case r.mesh:
		b.WriteString(meshMethod)
	case r.autoscalers:
		b.WriteString(autoscalersMethod)
	default:
		b.WriteString(method)
	}
	fmt.Fprintf(&b, "**Times in ms, median (min–max) of the rounds; ratios within a round, their mean and its %.0f %% confidence interval**\n\n", 100*confidence)
	r.tables(&b)
	for _, w := range r.ways() {
		if no, is := r.refused[w]; is {
			fmt.Fprintf(&b, "- %s has no value with %s: %s.\n", w, no.size, escape(no.why))
		}
	}
	var rounds []string
	for _, s := range r.sizes {
		for _, w := range r.ways() {
			if f := r.failed[key{w, s.bytes}]; f.events > 0 && r.refused[w].size != s {
				fmt.Fprintf(&b, "- %s, with %s: events that did not get through: %d, such as %s.\n", w, s, f.events, escape(f.why))
			}
		}
	}
	for _, s := range r.sizes {
		rounds = append(rounds, fmt.Sprintf("%d with %s", r.made[s.bytes], s))
	}
	fmt.Fprintf(&b, "- Measured on %s. Rounds: %s; each has all ways in a shuffled order.\n", on, strings.Join(rounds, ", "))
	return b.String()
}

func (r *results) tables(b *strings.Builder) {
	for _, steps := range r.kinds() {
		r.table(b, steps, "whole way", r.whole)
	}
	for _, steps := range r.kinds() {
		r.table(b, steps, "hop", r.hop)
	}
	r.entrances(b)
}

// entrances writes a table of two latencies: from a POST until the first step gets the event, and until the POST gets its 202.
// Either may be the shorter one.
func (r *results) entrances(b *strings.Builder) {
	b.WriteString("| Sidestep, from the POST |")
	for _, steps := range r.kinds() {
		fmt.Fprintf(b, " %[1]s: to the first step | %[1]s: to the 202 |", steps)
	}
	fmt.Fprintf(b, "\n|---%s|\n", strings.Repeat("|---:", 2*len(r.kinds())))
	for _, s := range r.sizes {
		fmt.Fprintf(b, "| %s |", s)
		for _, steps := range r.kinds() {
			k := key{way{steps, sidestep}, s.bytes}
			fmt.Fprintf(b, " %s | %s |", spread(r.first[k]), spread(r.accepted[k]))
		}
		b.WriteByte('\n')
	}
	b.WriteByte('\n')
}

// escape wraps external text in a code span, so that it is not rendered as Markdown.
func escape(text string) string {
	return "`" + strings.NewReplacer("`", "'", "\n", " ").Replace(text) + "`"
}

func (r *results) table(b *strings.Builder, steps, what string, values map[key][]float64) {
	head := []string{steps + ": " + what}
	for _, w := range r.ways() {
		if w.steps == steps {
			head = append(head, w.by)
		}
	}
	head = append(head, "Sidestep / InMemoryChannel", "Sidestep / direct calls")
	fmt.Fprintf(b, "| %s |\n|---%s|\n", strings.Join(head, " | "), strings.Repeat("|---:", len(head)-1))
	for _, s := range r.sizes {
		cells := []string{s.String()}
		of := func(by string) []float64 { return values[key{way{steps, by}, s.bytes}] }
		for _, by := range head[1 : len(head)-2] {
			cells = append(cells, spread(of(by)))
		}
		cells = append(cells, ratio(of(sidestep), of(inMemory)), ratio(of(sidestep), of(calls)))
		fmt.Fprintf(b, "| %s |\n", strings.Join(cells, " | "))
	}
	b.WriteByte('\n')
}

func spread(all []float64) string {
	s := stats.Summarize(all)
	if s.N == 0 {
		return "–"
	}
	return fmt.Sprintf("%s (%s–%s)", milliseconds(s.Median), milliseconds(s.Min), milliseconds(s.Max))
}

// milliseconds formats v with three significant digits.
func milliseconds(v float64) string {
	decimals := 2 - int(math.Floor(math.Log10(v)))
	return stats.Number(v, min(max(decimals, 0), 3))
}

// ratio formats the per-round ratio of a to b, with its confidence interval.
func ratio(a, b []float64) string {
	ratios := stats.Ratios(a, b)
	if len(ratios) == 0 {
		return "–"
	}
	low, high := stats.Confidence(ratios, confidence)
	if len(ratios) == 1 {
		return stats.Number(ratios[0], 2)
	}
	return fmt.Sprintf("%s (%s–%s)", stats.Number(math.Sqrt(low*high), 2), stats.Number(low, 2), stats.Number(high, 2))
}
