package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/generate"
)

// Constants for the report of `make bench-disk`.
const (
	diskPrefix  = "disk-" // prefix of the contenders' names
	diskSection = "bench-disk"
	diskCommand = "make bench-disk"
)

const diskMethod = `The events, steps and generator of ` + "`make bench-hop`" + `, with 32 events in flight. Contenders of one flow take turns.
*No syncs* is the default of the
embedded store; all others have an event on the disk before its 202. On the *slow disk*, strace makes each fsync take 1 ms
longer. The server follows each write with O_SYNC by a sync of the folder, so these are counted twice; they hold up no
event. *Alone* is the time until the 202 at 200 events a second. *The other build* is that of AGAINST.
`

// disk is the kind of storage that a contender writes to.
type disk int

const (
	unsynced disk = iota
	realDisk
	countedDisk // the real disk, with strace counting the syncs
	slowDisk
	storeProcess // the real disk, written by a separate sidestep-store process
)

const (
	manyFlows = 32
	// alonePerSecond is a rate so low that each event finishes before the next one starts.
	alonePerSecond = 200
)

// diskCase describes one contender of `make bench-disk`.
type diskCase struct {
	name, title, shortCircuit string
	flows                     int
	disk                      disk
	build                     binary
}

func diskContenders() (all []contender) {
	for _, d := range []diskCase{
		{"disk-none", "Always, no syncs", "Always", 1, unsynced, binaryDispatcher},
		{"disk-real", "Always, this disk", "Always", 1, realDisk, binaryDispatcher},
		{"disk-counted", "Always, this disk under strace", "Always", 1, countedDisk, binaryDispatcher},
		{"disk-slow", "Always, slow disk", "Always", 1, slowDisk, binaryDispatcher},
		{"disk-store", "Always, sidestep-store on this disk", "Always", 1, storeProcess, binaryDispatcher},
		{"disk-never-none", "Never, no syncs", "Never", 1, unsynced, binaryDispatcher},
		{"disk-never-slow", "Never, slow disk", "Never", 1, slowDisk, binaryDispatcher},
		{"disk-many-none", "32 flows, no syncs", "Always", manyFlows, unsynced, binaryDispatcher},
		{"disk-many-slow", "32 flows, slow disk", "Always", manyFlows, slowDisk, binaryDispatcher},
		{"disk-other-real", "the other build, this disk", "Always", 1, realDisk, binaryOther},
		{"disk-other-slow", "the other build, slow disk", "Always", 1, slowDisk, binaryOther},
	} {
		all = append(all, contender{
			name: d.name, title: d.title, binary: d.build, start: d.start,
			class: fmt.Sprint(diskPrefix, d.shortCircuit, d.flows), apart: true, arrivals: true,
		})
	}
	return all
}

func diskComparisons() []comparison {
	return []comparison{
		{"throughput: slow disk / no syncs", perSecond, "disk-slow", "disk-none"},
		{"the same with Never", perSecond, "disk-never-slow", "disk-never-none"},
		{"the same on 32 flows", perSecond, "disk-many-slow", "disk-many-none"},
		{"time until 202, alone: this / the other build", answerP50, "disk-real", "disk-other-real"},
		{"throughput: this disk / no syncs", perSecond, "disk-real", "disk-none"},
		{"throughput on the slow disk: this / the other build", perSecond, "disk-slow", "disk-other-slow"},
	}
}

func diskColumns() []column {
	return []column{
		{"events/s", perSecond, 0},
		{"syncs/event", syncs, 2},
		{"CPU/event, µs", cpu, 0},
		{"alone: 202 after, µs", answerP50, 0},
	}
}

// timeAlone measures how long a POST takes to get its 202 when no other event is in flight. It sends l.alone/n events.
func (p *pair) timeAlone(ctx context.Context, l loads, n int) error {
	if !p.alone {
		return nil
	}
	t, err := p.gen.Open(ctx, generate.Schedule{Events: max(1, l.alone/n), PerSecond: alonePerSecond, Clients: 1})
	p.load.Micros = append(p.load.Micros, t.Accepted...)
	return err
}

// flowName returns the name of flow i. Flow 0 gets no numeric suffix, because the startup code waits for sequenceName.
func flowName(i int) string { return sequenceName + strings.TrimPrefix(fmt.Sprint(i), "0") }

func manyFlowsYAML(flows int, shortCircuit, base string) (yaml string) {
	for i := range flows {
		yaml += "---\n" + strings.Replace(sequenceYAML(shortCircuit, allSteps(base)), "name: "+sequenceName, "name: "+flowName(i), 1)
	}
	return yaml
}

// postToFlows spreads the events over the flows of manyFlowsYAML.
func (i *instance) postToFlows(flows int) {
	for n := 0; n < flows && flows > 1; n++ {
		i.variety.URLs = append(i.variety.URLs, strings.Replace(i.url, "/"+sequenceName, "/"+flowName(n), 1))
	}
}

func (d diskCase) start(ctx context.Context, b *bench, base, dir string) (*instance, error) {
	if d.disk == storeProcess {
		return startOnServers(1, false)(ctx, b, base, dir)
	}
	var setting, trace string
	var under []string
	switch d.disk {
	case countedDisk, slowDisk:
		trace = filepath.Join(dir, "syncs")
		// With -D, the dispatcher remains our direct child, and strace exits when it does.
		under = []string{"strace", "-D", "-f", "--seccomp-bpf", "-qq", "-y", "-o", trace, "-e", "signal=none", "-e", "trace=fsync,fdatasync"}
		if d.disk == slowDisk {
			under = append(under, "-e", "inject=fsync,fdatasync:delay_exit=1000")
		}
		fallthrough
	case realDisk:
		setting = syncedStore
	}
	yaml := manyFlowsYAML(d.flows, d.shortCircuit, base) + configYAML(setting)
	i, err := startCommand(ctx, append(under, b.path(d.build)), dir, yaml)
	if err != nil {
		return nil, err
	}
	i.trace, i.alone = trace, d.disk == realDisk
	i.postToFlows(d.flows)
	return i, nil
}

// countSyncs counts the disk syncs in strace's output. A directory sync counts twice: it follows an O_SYNC write, which is also a
// sync but does not show in the trace.
func countSyncs(trace string) (n int) {
	text, _ := os.ReadFile(trace) // without strace there is no file, and the count is 0
	for line := range bytes.Lines(text) {
		switch {
		case !bytes.Contains(line, []byte("sync(")):
		case bytes.Contains(line, []byte(".blk>")):
			n++
		default:
			n += 2
		}
	}
	return n
}
