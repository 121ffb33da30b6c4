package main

import (
	"fmt"
	"runtime"
	"strings"
	"text/tabwriter"
	"time"
)

// result holds all measurements on one backend.
type result struct {
	backend  string
	channels int
	machine  string
	few      int           // connections to the broker with few channels
	topics   time.Duration // Kafka only: time for a third-party client to create one topic per channel
	variants []variant
}

// row is a row of the report's table. For each replica count, it has a cell for the first start and one for the restart.
type row struct {
	what  string
	cells []string
}

// each builds a table row with one cell for each start of the dispatchers. The callback formats a cell.
func (r *result) each(what string, of func(*start) string) row {
	x := row{what: what}
	for i := range r.variants {
		for j := range r.variants[i].starts {
			x.cells = append(x.cells, of(&r.variants[i].starts[j]))
		}
	}
	return x
}

func (r *result) rows() []row {
	rows := []row{
		r.each("start until ready", func(s *start) string { return seconds(s.ready) }),
		r.each("memory at rest (RSS)", func(s *start) string { return mebibytes(s.idle) }),
		r.each("processor, idle", func(s *start) string { return percent(s.cpu) }),
	}
	if r.backend != embedded {
		rows = append(rows, r.each("TCP connections to the broker", func(s *start) string { return fmt.Sprint(s.connections) }))
	}
	rows = append(rows, r.failover()...)
	return append(rows,
		r.each("processor time of the start", func(s *start) string { return seconds(s.spent) }),
		r.each("memory after an event to every channel", func(s *start) string { return mebibytes(s.used) }),
		r.each("memory, peak", func(s *start) string { return mebibytes(s.peak) }),
		r.each("goroutines", func(s *start) string { return fmt.Sprint(s.goroutines) }),
		r.each("time to accept an event for every channel", func(s *start) string { return seconds(s.events) }),
		r.each("time until all of them were delivered", func(s *start) string { return seconds(s.delivered) }),
		r.each("stop on SIGTERM", func(s *start) string { return seconds(s.stop) }),
	)
}

// yardsticks formats the baseline figures for an external broker.
func (r *result) yardsticks() string {
	if r.backend == embedded {
		return ""
	}
	text := fmt.Sprintf("\n- TCP connections with %d channels: %d.\n", fewChannels, r.few)
	if r.backend == onKafka {
		text += fmt.Sprintf("- Another client makes as many topics in %s.\n", seconds(r.topics))
	}
	return text
}

// failover returns the rows with failover times, if any variant has several dispatchers.
func (r *result) failover() []row {
	over := row{what: "from the death of one until every channel's next event was delivered"}
	accepted := row{what: "of that, until all of these events were accepted"}
	any := false
	for _, v := range r.variants {
		cells := [2]string{}
		if v.replicas > 1 {
			any, cells = true, [2]string{seconds(v.failover), seconds(v.accepted)}
		}
		over.cells, accepted.cells = append(over.cells, "", cells[0]), append(accepted.cells, "", cells[1])
	}
	if !any {
		return nil
	}
	return []row{over, accepted}
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }
func mebibytes(n int64) string       { return fmt.Sprintf("%.0f MiB", float64(n)/(1<<20)) }
func percent(share float64) string   { return fmt.Sprintf("%.1f%%", 100*share) }

// columns returns the column headings.
func (r *result) columns() (all []string) {
	for _, v := range r.variants {
		who := ""
		switch {
		case len(r.variants) > 1 && v.replicas == 1:
			who = "one: "
		case v.replicas > 1:
			who = fmt.Sprintf("%d at once: ", v.replicas)
		}
		all = append(all, who+"first start", who+"restart")
	}
	return all
}

func (r *result) title() string {
	where := map[string]string{
		embedded: "one standalone process", onNATS: "standalone processes on one external NATS server", onKafka: "standalone processes on one Kafka broker",
	}
	text := fmt.Sprintf("%d channels of %d Sequences of %d steps, %s (%s)", r.channels, r.channels/steps, steps, where[r.backend], r.machine)
	if r.backend != embedded {
		text += "; of several processes the dearest"
	}
	return text
}

// machine describes this machine for the report.
func machine() string {
	return fmt.Sprintf("%s/%s, %d CPUs, %s", runtime.GOOS, runtime.GOARCH, runtime.NumCPU(), runtime.Version())
}

func (r *result) text() string {
	var s strings.Builder
	fmt.Fprintf(&s, "%s\n\n", r.title())
	w := tabwriter.NewWriter(&s, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "\t%s\n", strings.Join(r.columns(), "\t"))
	for _, x := range r.rows() {
		fmt.Fprintf(w, "%s\t%s\n", x.what, strings.Join(x.cells, "\t"))
	}
	w.Flush()
	return s.String() + r.yardsticks()
}

func (r *result) markdown() string {
	var s strings.Builder
	head := r.columns()
	fmt.Fprintf(&s, "%s:\n\n| | %s |\n|%s\n", r.title(), strings.Join(head, " | "), strings.Repeat("---|", len(head)+1))
	for _, x := range r.rows() {
		fmt.Fprintf(&s, "| %s | %s |\n", x.what, strings.Join(x.cells, " | "))
	}
	return s.String() + r.yardsticks()
}

// section returns the name of the report's section in the document.
func (r *result) section() string {
	if r.backend == embedded {
		return "scale"
	}
	return "scale-" + r.backend
}
