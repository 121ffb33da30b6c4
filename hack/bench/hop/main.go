package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/generate"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/machine"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/section"
)

// childArg is the first argument when this program runs as its own child process.
const childArg = "child"

// options holds the command-line flags.
type options struct {
	rounds      int
	seed        uint64
	quick       bool
	only        string
	colocate    bool
	broker      bool
	disk, tails bool
	order       bool
	turns       bool
	against     string
	kafka, peer string
	write       string
	profile     string
	profileLoad string
	profileFor  time.Duration
	profileOut  string
}

var errUsage = errors.New("usage")

func main() {
	if len(os.Args) > 2 && os.Args[1] == childArg {
		exit(runRole(os.Args[2:]))
	}
	o, err := parse(os.Args[1:], os.Stderr)
	if err != nil {
		if !errors.Is(err, flag.ErrHelp) {
			fmt.Fprintln(os.Stderr, "hop:", err)
			os.Exit(2)
		}
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	exit(o.run(ctx))
}

// exit prints err, if any, and ends the process. The caller must already have cleaned up child processes and temporary files.
func exit(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "hop:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func parse(args []string, help io.Writer) (options, error) {
	var o options
	f := flag.NewFlagSet("hop", flag.ContinueOnError)
	f.SetOutput(help)
	f.IntVar(&o.rounds, "rounds", 10, "how often each contender is measured")
	f.Uint64Var(&o.seed, "seed", 1, "what shuffles the contenders of a round")
	f.BoolVar(&o.quick, "quick", false, "one round with a few events: does it all work?")
	f.StringVar(&o.only, "only", "", "measure these contenders, separated by commas: "+strings.Join(names(contenders()), ","))
	f.BoolVar(&o.colocate, "colocate", false, "measure Sidestep with all steps in one pod, beside "+colocateBeside)
	f.BoolVar(&o.broker, "broker", false, "measure Brokers beside Sequences and channels")
	f.BoolVar(&o.disk, "disk", false, "measure what syncs cost, also on a slow disk; needs strace")
	f.BoolVar(&o.tails, "tails", false, "measure the slowest events, at a fixed rate and in bursts")
	f.BoolVar(&o.order, "order", false, "measure flows that are ordered by key; -against, -kafka and -peer add contenders")
	f.StringVar(&o.against, "against", "", "compare with another build of the dispatcher, that of this `FILE`; without -only nothing else is measured")
	f.BoolVar(&o.turns, "turns", false, "run comparable contenders together, and give them the load in short turns")
	f.StringVar(&o.kafka, "kafka", "", "`ADDRESS` of a Kafka broker for "+onKafka+"; its topics are not deleted afterwards")
	f.StringVar(&o.peer, "peer", "", "`PROGRAM` of "+onPeer+": it gets the steps' URLs, prints the URL of another engine's flow through them, and waits")
	f.StringVar(&o.write, "write", "", "also write the report to this Markdown file, between its markers")
	f.StringVar(&o.profile, "profile", "", "instead of measuring, take a CPU profile of this contender of Sidestep")
	f.StringVar(&o.profileLoad, "profile-load", loadFlow, "what it does meanwhile: "+loadFlow+" (32 in flight) or "+loadHops+" (one at a time)")
	f.DurationVar(&o.profileFor, "profile-for", 10*time.Second, "how long the profile is taken")
	f.StringVar(&o.profileOut, "profile-out", "", "the profile's file (default NAME.prof)")
	if err := f.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return o, err
		}
		return o, fmt.Errorf("%w: %w", errUsage, err)
	}
	switch {
	case o.colocate && (o.only != "" || o.against != ""):
		return o, fmt.Errorf("%w: -colocate goes with neither -only nor -against", errUsage)
	case o.broker && (o.colocate || o.only != "" || o.against != ""):
		return o, fmt.Errorf("%w: -broker goes with none of -colocate, -only and -against", errUsage)
	case (o.disk || o.tails) && (o.broker || o.colocate || o.only != "" || o.disk == o.tails):
		return o, fmt.Errorf("%w: -disk and -tails go neither with each other nor with -broker, -colocate or -only", errUsage)
	case o.order && (o.disk || o.tails || o.broker || o.colocate || o.write != ""):
		return o, fmt.Errorf("%w: -order goes with none of -disk, -tails, -broker, -colocate and -write", errUsage)
	case f.NArg() > 0:
		return o, fmt.Errorf("%w: what is %q?", errUsage, f.Arg(0))
	case o.rounds < 1:
		return o, fmt.Errorf("%w: -rounds is %d: want 1 or more", errUsage, o.rounds)
	case o.profileLoad != loadFlow && o.profileLoad != loadHops:
		return o, fmt.Errorf("%w: -profile-load is %q: want %s or %s", errUsage, o.profileLoad, loadFlow, loadHops)
	case o.profileFor < time.Second:
		return o, fmt.Errorf("%w: -profile-for is %v: want 1s or more", errUsage, o.profileFor)
	}
	return o, nil
}

// run builds, measures and reports.
func (o options) run(ctx context.Context) (err error) {
	// Unset the Go runtime settings, because child processes would inherit them, and they could favor one contender.
	for _, name := range []string{"GOMAXPROCS", "GOGC", "GOMEMLIMIT", "GODEBUG"} {
		if err := os.Unsetenv(name); err != nil {
			return fmt.Errorf("clear %s: %w", name, err)
		}
	}
	wanted, err := o.contenders()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "bench-hop-")
	if err != nil {
		return fmt.Errorf("make a temporary folder: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	b := &bench{
		dir: dir, against: o.against, kafka: o.kafka, peer: o.peer, takeTurns: o.turns || o.against != "" || o.broker || o.disk || o.order,
		loads: fullLoads(), progress: os.Stderr, inOrder: strings.HasPrefix(wanted[0].name, tailsPrefix),
	}
	if o.quick {
		b.loads, o.rounds = quickLoads(), 1
	}
	if o.disk { // switch contenders rarely, because a store's last syncs slow down whichever runs next
		b.loads.flow, b.loads.turns = b.loads.brief, 5
	}
	if o.order { // long turns, so that filling five steps with events counts for little
		b.loads.flow.For, b.loads.turns = max(b.loads.flow.For, 4*time.Second), 8
	}
	if err := b.build(ctx, wanted); err != nil {
		return err
	}
	if o.profile != "" {
		return b.profile(ctx, wanted[0], o)
	}
	r, err := b.rounds(ctx, wanted, o.rounds, o.seed)
	if err != nil {
		return err
	}
	return o.report(r, dir)
}

// contenders returns the contenders that the flags select.
func (o options) contenders() ([]contender, error) {
	if o.profile != "" {
		return choose(o.profile)
	}
	if o.disk {
		return slices.DeleteFunc(diskContenders(), func(c contender) bool { return c.binary == binaryOther && o.against == "" }), nil
	}
	if o.order && o.only == "" {
		return o.orderContenders(), nil
	}
	if o.tails {
		return tailContenders(), nil
	}
	if o.colocate {
		return choose(colocateBeside + "," + colocated)
	}
	if o.broker {
		return choose(brokerContenders)
	}
	if o.against != "" && o.only == "" {
		return choose(strings.Join([]string{
			sidestepAlways, sidestepNever, sidestepIngress, otherAlways, otherNever, otherIngress,
		}, ","))
	}
	return choose(o.only)
}

// report prints the results, and writes them to the -write file, if any. It returns an error if a measurement failed.
func (o options) report(r results, dir string) error {
	on := machine.Describe(dir)
	if err := r.text(os.Stdout, on); err != nil {
		return err
	}
	if o.write != "" {
		name, text := sectionName, r.markdown(on)
		switch {
		case o.disk:
			name, text = diskSection, r.markdownAs(on, diskCommand, diskMethod)
		case o.tails:
			name, text = tailsSection, r.markdownAs(on, tailsCommand, tailsMethod)
		case o.colocate:
			name, text = colocateSection, r.markdownAs(on, colocateCommand, colocateMethod)
		case o.broker:
			name, text = brokerSection, r.markdownAs(on, brokerCommand, brokerMethod)
		case o.against != "":
			name, text = againstSection, r.markdownAs(on, againstCommand, againstMethod)
		}
		if err := section.Write(o.write, name, text); err != nil {
			return err
		}
		fmt.Fprintln(os.Stderr, "written to", o.write)
	}
	if len(r.failures) > 0 {
		return fmt.Errorf("%d measurements failed; the first: %w", len(r.failures), r.failures[0])
	}
	return nil
}

// loads holds the concurrency and duration of each measurement.
type loads struct {
	warm, hops, flow        generate.Load
	ingressWarm, ingressFor generate.Load
	// turns is the number of parts into which a load is split, so that several contenders can take turns running it.
	turns int
	// brief is the short closed-loop load for -disk and -tails.
	brief generate.Load
	// alone, scheduled and burst are the numbers of events sent one at a time, at a fixed rate, and in one burst. bursts is the
	// number of bursts.
	alone, scheduled, burst, bursts int
	// restingFlows are watched for the time of rest, which should span one periodic garbage collection.
	restingFlows int
	rest         time.Duration
}

// most is a generous cap on the number of events, for loads that should end by time.
const most = 1 << 20

func fullLoads() loads {
	return loads{
		warm:        generate.Load{Clients: 32, For: time.Second, Most: most},
		hops:        generate.Load{Clients: 1, For: 1500 * time.Millisecond, Most: 4000},
		flow:        generate.Load{Clients: 32, For: 3 * time.Second, Most: most},
		ingressWarm: generate.Load{Clients: 64, For: 500 * time.Millisecond, Most: most},
		ingressFor:  generate.Load{Clients: 64, For: 2 * time.Second, Most: most},
		brief:       generate.Load{Clients: 32, For: 2 * time.Second, Most: most},

		turns: 16, alone: 200, scheduled: 3000, burst: 1000, bursts: 2, restingFlows: 1000, rest: 2 * time.Minute,
	}
}

// quickLoads returns small loads that end after a fixed number of events.
func quickLoads() loads {
	return loads{
		warm:        generate.Load{Clients: 8, For: time.Minute, Most: 40},
		hops:        generate.Load{Clients: 1, For: time.Minute, Most: 20},
		flow:        generate.Load{Clients: 32, For: time.Minute, Most: 200},
		ingressWarm: generate.Load{Clients: 8, For: time.Minute, Most: 40},
		ingressFor:  generate.Load{Clients: 64, For: time.Minute, Most: 500},
		brief:       generate.Load{Clients: 32, For: time.Minute, Most: 100},

		turns: 16, alone: 10, scheduled: 30, burst: 20, bursts: 1, restingFlows: 10, rest: time.Second,
	}
}
