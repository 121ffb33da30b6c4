package main

import (
	"fmt"
	"strings"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/machine"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
)

const method = "Measured by `make bench-payload`.\n\n" +
	`A payload of each size is posted and carried to a step that reads it: through a bare relay that copies it to a file and from there on
(net/http, nothing checked, nothing hashed, nothing durable in the log), and through Sidestep (the released binary, standalone, default settings) with its
payloads in files or on an S3 server (versitygw, over files, on the same machine). One payload at a time, from the beginning of the POST until the step has read
all of it. For a hop by value a step answers with the payload, or posts it to the next step itself. By reference, 32 steps pass on the reference that they get, and a *hop* is the time from just before a step writes its
answer until the next step's handler is entered; a payload takes turns with one of 1 KiB, which travels in the log, and the hops of both begin after 100 ms of rest. Memory is the peak of a fresh process that carries four at once. All parts share the cores.
`

// markdown formats the report as a section of a document.
func (r *results) markdown(on machine.Machine) string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s\n![time by size of the payload](perf-payload.svg)\n\n", method)
	r.throughput(&out)
	r.valueHops(&out, valueHop, "through a dispatcher")
	r.hops(&out)
	r.peakMemory(&out)
	others := stats.Summarize(r.foreign)
	fmt.Fprintf(&out, "- Measured on %s. Rounds: %d, each with every contender once, in a shuffled order.\n", on, r.rounds)
	fmt.Fprintf(&out, "- Part of all processor time that other programs used meanwhile: %s.\n", others.Format(2))
	return out.String()
}

func row(out *strings.Builder, cells ...string) {
	fmt.Fprintf(out, "| %s |\n", strings.Join(cells, " | "))
}

func (r *results) has(names ...string) bool {
	for _, n := range names {
		if len(r.times[key{n, r.sizes[0]}]) == 0 {
			return false
		}
	}
	return true
}

func size(n int64) string {
	if n < mib {
		return fmt.Sprintf("%d KiB", n/kib)
	}
	return fmt.Sprintf("%d MiB", n/mib)
}

// rate returns a contender's throughput in MiB per second.
func (r *results) rate(name string, size int64) stats.Summary {
	var rates []float64
	for _, t := range r.times[key{name, size}] {
		rates = append(rates, float64(size)/mib/(t/1e6))
	}
	return stats.Summarize(rates)
}

// ratio summarizes the per-round ratios of a's times to b's.
func (r *results) ratio(a, b key) stats.Summary { return stats.Summarize(r.ratios(a, b)) }

func (r *results) ratios(a, b key) []float64 { return stats.Ratios(r.times[a], r.times[b]) }

func (r *results) throughput(out *strings.Builder) {
	if !r.has(bareRelay, valueFile) {
		return
	}
	s3 := r.has(valueS3)
	fmt.Fprintf(out, "**By value: MiB/s, and the part of the relay's throughput that is reached; median (min–max) of the rounds**\n\n")
	row(out, "payload", "relay", "Sidestep, files", "files / relay", "Sidestep, S3", "S3 / relay")
	row(out, "---", "---:", "---:", "---:", "---:", "---:")
	for _, n := range r.sizes {
		cells := []string{
			size(n), r.rate(bareRelay, n).Format(1), r.rate(valueFile, n).Format(1),
			r.ratio(key{bareRelay, n}, key{valueFile, n}).Format(2), "–", "–",
		}
		if s3 {
			cells[4], cells[5] = r.rate(valueS3, n).Format(1), r.ratio(key{bareRelay, n}, key{valueS3, n}).Format(2)
		}
		row(out, cells...)
	}
	out.WriteByte('\n')
}

// valueHops writes a table that compares a contender's step-to-step transfer times with those of direct calls.
func (r *results) valueHops(out *strings.Builder, name, title string) {
	if !r.has(direct, name) {
		return
	}
	fmt.Fprintf(out, "**A hop by value in ms, from when a step begins to write until the next one has read all; median (min–max) of the rounds**\n\n")
	row(out, "payload", "direct call", title, "ratio")
	row(out, "---", "---:", "---:", "---:")
	millis := func(k key) string {
		var all []float64
		for _, t := range r.times[k] {
			all = append(all, t/1000)
		}
		return stats.Summarize(all).Format(2)
	}
	for _, n := range r.sizes {
		row(out, size(n), millis(key{direct, n}), millis(key{name, n}), r.ratio(key{name, n}, key{direct, n}).Format(2))
	}
	out.WriteByte('\n')
}

func (r *results) hops(out *strings.Builder) {
	if !r.has(refFile) {
		return
	}
	least := size(r.sizes[0])
	fmt.Fprintf(out, "**By reference: a hop in µs, one of %s beside it, and their ratio; median (min–max) of the rounds**\n\n", least)
	row(out, "payload", "files", least, "ratio", "S3", least, "ratio")
	row(out, "---", "---:", "---:", "---:", "---:", "---:", "---:")
	for _, n := range r.sizes[1:] {
		cells := []string{size(n)}
		for _, name := range []string{refFile, refS3} {
			k := key{name, n}
			if !r.has(name) {
				cells = append(cells, "–", "–", "–")
				continue
			}
			cells = append(cells, stats.Summarize(r.times[k]).Format(0), stats.Summarize(r.beside[k]).Format(0), stats.Summarize(r.besides(k)).Format(2))
		}
		row(out, cells...)
	}
	out.WriteByte('\n')
}

// besides returns, for each round, k's step-to-step latency divided by that of the smallest payload.
func (r *results) besides(k key) []float64 { return stats.Ratios(r.times[k], r.beside[k]) }

// peakMemory writes the table of the extra memory that large payloads need.
func (r *results) peakMemory(out *strings.Builder) {
	most, least := r.sizes[len(r.sizes)-1], r.sizes[0]
	row(out, "contender", fmt.Sprintf("peak memory with %d × %s less that with %d × %s, MiB", atOnce, size(most), atOnce, size(least)))
	row(out, "---", "---:")
	for _, c := range r.wanted {
		large, small := r.memory[key{c.name, most}], r.memory[key{c.name, least}]
		var more []float64
		for i := range large {
			more = append(more, max(large[i]-small[i], 1)) // round up to 1 MiB, as smaller differences are noise
		}
		if len(more) > 0 {
			row(out, c.name, stats.Summarize(more).Format(0))
		}
	}
	out.WriteByte('\n')
}
