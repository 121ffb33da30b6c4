package main

import (
	"fmt"
	"strings"
	"time"
)

const sectionName = "bench-failover"

func report(o options, results map[string]result, on string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "`make bench-failover` writes this section. Do not edit it.\n\n"+
		"%d processes share logs on one external broker, each of them a member of every log's group; one is killed with SIGKILL, and a record "+
		"published to each log right after (%s). What a process costs is that of the dearest of them, with all logs idle.\n\n", o.processes, on)
	head, line := "| ", "|---"
	for _, kind := range o.brokers {
		head, line = head+"| "+kind+" ", line+"|---:"
	}
	fmt.Fprintf(&b, "%s|\n%s|\n", head, line)
	row := func(what string, of func(result) string) {
		fmt.Fprintf(&b, "| %s ", what)
		for _, kind := range o.brokers {
			fmt.Fprintf(&b, "| %s ", of(results[kind]))
		}
		b.WriteString("|\n")
	}
	row("logs", func(r result) string { return fmt.Sprint(r.logs) })
	row("from the kill until every log's record has come, s", func(r result) string { return seconds(r.failover) })
	row(fmt.Sprintf("logs whose record came after more than %.0f s", usual.Seconds()),
		func(r result) string { return fmt.Sprint(r.late) })
	row("the median of those, s", func(r result) string { return seconds(r.half) })
	row("memory at rest (RSS), MiB", func(r result) string { return fmt.Sprint(r.worst().memory >> 20) })
	row("processor, idle, of a core", func(r result) string { return fmt.Sprintf("%.1f%%", 100*r.worst().cpu) })
	row("sockets", func(r result) string { return fmt.Sprint(r.worst().connections) })
	row(fmt.Sprintf("%d processes ready, one after the other, s", o.processes), func(r result) string { return seconds(r.ready) })
	return b.String()
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.1f", d.Seconds()) }

// worst returns the highest memory use, connection count and CPU use that any of the processes had.
func (r result) worst() (w cost) {
	for _, c := range r.members {
		w.memory, w.connections, w.cpu = max(w.memory, c.memory), max(w.connections, c.connections), max(w.cpu, c.cpu)
	}
	return w
}
