// Command workflows compares a workflow of five HTTP calls, with 1 KiB each, against the same calls as a Sequence:
//
//	this process ---Prefer: wait---> dispatcher ---five calls---> a step in this process, which counts each
//
// The contenders alternate in each round, and every response is checked. -peer NAME=URL or -syncing-peer adds another engine: its
// URL receives the JSON {"n": 0, "pad": "..."}, and must return the result of five calls of the step, whose address -step sets.
// -sleepers N also reports the memory used by N sleeping runs. -against only compares the CPU time per run with other builds of
// the dispatcher. -history does the same for flows with and without history.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/machine"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/section"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout, os.Stderr); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "workflows:", err)
		os.Exit(1)
	}
}

type options struct {
	rounds, sleepers        int
	turn                    time.Duration
	step, dispatcher, write string
	peers                   map[bool][]*contender // other engines, keyed by whether they sync each write
	against                 []string              // other builds
	history                 bool
}

func parse(args []string, stderr io.Writer) (o options, err error) {
	f := flag.NewFlagSet("workflows", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.IntVar(&o.rounds, "rounds", 10, "`NUMBER` of rounds, after one that warms up")
	f.DurationVar(&o.turn, "turn", 2*time.Second, "how long each contender gets one run at a time, and then 32")
	f.IntVar(&o.sleepers, "sleepers", 0, "`NUMBER` of runs to put to sleep at the end")
	f.StringVar(&o.step, "step", "127.0.0.1:0", "`ADDRESS` of the step")
	f.StringVar(&o.dispatcher, "dispatcher", "", "the `PROGRAM` to measure; default: build it")
	f.StringVar(&o.write, "write", "", "also write the table to this Markdown `FILE`, between its markers")
	f.BoolVar(&o.history, "history", false, "compare flows with history and without")
	f.Func("against", "another build of the dispatcher, as a `PROGRAM`; may be repeated", func(program string) error {
		o.against = append(o.against, program)
		return nil
	})
	addPeer := func(syncs bool) func(string) error {
		return func(value string) error {
			name, url, ok := strings.Cut(value, "=")
			if !ok {
				return errors.New("want NAME=URL")
			}
			o.peers[syncs] = append(o.peers[syncs], &contender{name: name, url: url})
			return nil
		}
	}
	o.peers = map[bool][]*contender{}
	f.Func("peer", "another engine that runs already, as `NAME=URL`; may be repeated", addPeer(false))
	f.Func("syncing-peer", "the same for an engine that syncs each write, as `NAME=URL`: it is compared with sync: always", addPeer(true))
	if err = f.Parse(args); err == nil && (f.NArg() > 0 || o.rounds < 1) {
		err = errors.New("there is at least 1 round, and there are no arguments")
	}
	if err == nil && (len(o.against) > 0 || o.history) && o.write != "" {
		err = errors.New("-write is not for the table of -against or -history")
	}
	return o, err
}

// settings holds the settings of each workflow variant, by name.
var settings = map[string]string{"unrecorded": "{history: {keep: 0s}}", "quick": "{durability: start, history: {keep: 0s}}"}

// flows returns the workflow and some variants, the Sequence, and a workflow that sleeps.
func flows(step string, syncs bool, variants ...string) string {
	const header = "---\ndocument: {dsl: 1.0.3, namespace: default, name: %s, version: 1.0.0}\ndo:\n"
	var tasks string
	for i := range calls {
		tasks += fmt.Sprintf("- s%d: {call: http, with: {method: post, endpoint: '%s', body: {n: '${ .n }', pad: '${ .pad }'}}}\n", i, step)
	}
	text := fmt.Sprintf(header, "five") + tasks
	for _, name := range variants {
		text += fmt.Sprintf(header, name+", metadata: {sidestep.dev/channel: "+settings[name]+"}") + tasks
	}
	text += fmt.Sprintf(header, "sleeps") + "- rest: {wait: P1D}\n"
	text += "---\n{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: five}, spec: {steps: [" + strings.Repeat("uri: '"+step+"', ", calls) + "]}}\n"
	if syncs {
		text += "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: config-sidestep}, data: {nats: 'sync: always'}}\n"
	}
	return text
}

// dispatcher is a running process.
type dispatcher struct {
	*process.Child
	base, admin string
}

func startDispatcher(ctx context.Context, program, data, flows string) (*dispatcher, error) {
	file := data + ".yaml"
	if err := os.WriteFile(file, []byte(flows), 0o600); err != nil {
		return nil, err
	}
	admin, err := freeport.Address()
	if err != nil {
		return nil, err
	}
	child, err := process.Start(ctx, process.Command{Name: "dispatcher", Path: program, Args: []string{
		"standalone", "-f", file, "--data", data, "--listen", "127.0.0.1:0", "--admin", admin, "--output", "json",
	}})
	if err != nil {
		return nil, err
	}
	return &dispatcher{child, child.URL[:strings.LastIndexByte(child.URL, '/')+1], "http://" + admin}, nil
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) (err error) {
	o, err := parse(args, stderr)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "bench-workflows-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if o.dispatcher == "" {
		o.dispatcher = filepath.Join(dir, "dispatcher")
		if err := process.BuildDispatcher(ctx, o.dispatcher); err != nil {
			return err
		}
	}
	l, err := net.Listen("tcp", o.step)
	if err != nil {
		return err
	}
	step := &http.Server{Handler: http.HandlerFunc(count), ReadHeaderTimeout: time.Minute}
	go func() { _ = step.Serve(l) }() // returns when the server is closed
	defer step.Close()
	stepURL := "http://" + l.Addr().String() + "/"
	text, err := compare(ctx, o, dir, stepURL, stderr)
	if err != nil {
		return err
	}
	text += "\n" + machine.Describe(dir).String() + "\n"
	fmt.Fprint(stdout, text) // print now, because measuring the sleeping runs takes minutes
	if o.sleepers > 0 {
		d, err := startDispatcher(ctx, o.dispatcher, filepath.Join(dir, "sleepers"), flows(stepURL, false))
		if err != nil {
			return err
		}
		defer d.Stop()
		memory, err := memoryOfSleepers(ctx, d, o.sleepers)
		if err != nil {
			return d.Explain(err)
		}
		text += "\n" + memory + "\n"
		fmt.Fprintf(stdout, "\n%s\n", memory)
	}
	if o.write != "" {
		return section.Write(o.write, "workflows", text)
	}
	return nil
}

// compare measures the contenders, which take turns in each round, and returns the result tables.
func compare(ctx context.Context, o options, dir, step string, stderr io.Writer) (string, error) {
	if o.history {
		return compareHistory(ctx, o, dir, step)
	}
	var all, builds []*contender
	for _, syncs := range []bool{false, true} {
		d, err := startDispatcher(ctx, o.dispatcher, filepath.Join(dir, fmt.Sprint("syncs-", syncs)), flows(step, syncs, "unrecorded", "quick"))
		if err != nil {
			return "", err
		}
		defer d.Stop()
		setting := map[bool]string{true: ", `sync: always`"}[syncs]
		workflow := &contender{name: "workflow" + setting, url: d.base + "five", on: d}
		sequence := &contender{name: "Sequence" + setting, url: d.base + "five-kn-sequence-0", on: d, event: true}
		unrecorded := &contender{name: "workflow without history" + setting, url: d.base + "unrecorded", on: d}
		quick := &contender{name: "workflow without history, `durability: start`" + setting, url: d.base + "quick", on: d}
		all = append(all, workflow)
		for _, other := range append([]*contender{unrecorded, quick, sequence}, o.peers[syncs]...) {
			other.beside, all = workflow, append(all, other)
		}
		for i, program := range o.against {
			other, err := startDispatcher(ctx, program, filepath.Join(dir, fmt.Sprint("against-", i, syncs)), flows(step, syncs))
			if err != nil {
				return "", err
			}
			defer other.Stop()
			for _, ours := range []*contender{workflow, sequence} {
				builds = append(builds, &contender{
					name: ours.name + ", " + filepath.Base(program), url: other.base + strings.TrimPrefix(ours.url, d.base), on: other, event: ours.event, beside: ours,
				})
			}
		}
	}
	if len(builds) > 0 {
		return compareBuilds(ctx, o, builds)
	}
	for round := range 1 + o.rounds {
		fmt.Fprintf(stderr, "round %d of %d\n", round, o.rounds)
		for i := range all {
			if err := all[(i+round)%len(all)].takeTurn(ctx, o.turn, round > 0); err != nil {
				return "", err
			}
		}
	}
	return report(all), nil
}

func report(all []*contender) string {
	text := fmt.Sprintf("| five calls with 1 KiB | one run, ms | runs a second, %d at once | events stored a run |\n|---|--:|--:|--:|\n", atOnce)
	ratios := "| the workflow beside | time of one run | runs a second |\n|---|--:|--:|\n"
	for _, c := range all {
		var writes string
		if c.on != nil {
			writes = stats.Number(c.records/float64(c.runs.Load()), 2)
		}
		text += fmt.Sprintf("| %s | %s | %s | %s |\n", c.name, stats.Summarize(c.took).Format(2), stats.Summarize(c.rates).Format(0), writes)
		if w := c.beside; w != nil {
			ratios += fmt.Sprintf("| %s | × %s | × %s |\n", c.name,
				stats.Summarize(stats.Ratios(w.took, c.took)).Format(3), stats.Summarize(stats.Ratios(w.rates, c.rates)).Format(2))
		}
	}
	return text + "\n" + ratios
}
