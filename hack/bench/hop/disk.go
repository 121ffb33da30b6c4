package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/generate"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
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

func (d diskCase) start(ctx context.Context, b *bench, base, dir string) (*instance, error) {
	var yaml, setting, trace string
	for i := range d.flows {
		yaml += strings.Replace(sequenceYAML(d.shortCircuit, allSteps(base)), "name: "+sequenceName, "name: "+flowName(i), 1) + "---\n"
	}
	var under []string
	var store *process.Child
	switch d.disk {
	case storeProcess:
		var err error
		if store, setting, err = startStore(ctx, b, dir); err != nil {
			return nil, err
		}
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
	yaml += fmt.Sprintf("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: {%s}\n", setting)
	i, err := startCommand(ctx, append(under, b.path(d.build)), dir, yaml)
	if err != nil {
		if store != nil {
			store.Stop()
		}
		return nil, err
	}
	i.beside, i.trace, i.alone = store, trace, d.disk == realDisk
	for n := 0; n < d.flows && d.flows > 1; n++ {
		i.variety.URLs = append(i.variety.URLs, strings.Replace(i.url, "/"+sequenceName, "/"+flowName(n), 1))
	}
	return i, nil
}

// startStore starts sidestep-store, and returns the settings that connect a dispatcher to it.
func startStore(ctx context.Context, b *bench, dir string) (*process.Child, string, error) {
	password := filepath.Join(dir, "password")
	if err := os.WriteFile(password, []byte(time.Now().String()), 0o600); err != nil {
		return nil, "", fmt.Errorf("write the store's password: %w", err)
	}
	var addresses [3]string
	for i := range addresses {
		var err error
		if addresses[i], err = freeport.Address(); err != nil {
			return nil, "", err
		}
	}
	// process.Start waits for a URL on stdout. The store prints none, so the shell prints a dummy.
	child, err := process.Start(ctx, process.Command{Name: "the store", Path: "sh", Args: []string{
		"-c", `echo http://store; exec "$@"`, "sh", b.path(binaryDispatcher), "store", "--data", filepath.Join(dir, "store"), "--name", "store",
		"--listen", addresses[0], "--cluster", addresses[1], "--monitor", addresses[2], "--certificates", "", "--password-file", password,
	}})
	if err != nil {
		return nil, "", err
	}
	for end := time.Now().Add(process.StartTimeout); ; {
		if _, err = fetch(ctx, "http://"+addresses[2]+"/healthz"); err == nil {
			break
		}
		if time.Now().After(end) || !sleep.For(ctx, 100*time.Millisecond) {
			child.Stop()
			return nil, "", child.Explain(err)
		}
	}
	return child, fmt.Sprintf(`backend: nats, nats: "{url: 'nats://%s', user: sidestep, passwordFile: '%s'}"`, addresses[0], password), nil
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
