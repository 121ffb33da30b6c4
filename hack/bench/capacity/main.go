package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/machine"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/section"
)

// Every combination of these parameters is measured.
var (
	brokers = []string{embedded, onNATS, onKafka}
	modes   = []string{"Always", "Never"}
	counts  = []int{1, 5}
	sizes   = []int{1 << 10, 16 << 10, 128 << 10, 1 << 20} // the last is too large for the log, and goes to the payload store
)

type options struct {
	brokers        []string
	rounds         int
	heat           time.Duration
	warm, load     time.Duration
	program, write string
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == childArg {
		exit(serveStore(os.Args[2:]))
	}
	o := options{}
	list := flag.String("brokers", strings.Join(brokers, ","), "`LIST` of brokers; kafka needs java and mvn")
	flag.IntVar(&o.rounds, "rounds", 3, "how often each combination is measured")
	flag.DurationVar(&o.heat, "heat", 10*time.Second, "how long a new broker has work before anything is measured: Kafka compiles itself meanwhile")
	flag.DurationVar(&o.warm, "warm", 500*time.Millisecond, "how long events flow before they count")
	flag.DurationVar(&o.load, "load", 1500*time.Millisecond, "how long they count")
	flag.StringVar(&o.program, "dispatcher", "", "a dispatcher that is built already; default: one is built")
	flag.StringVar(&o.write, "write", "", "also write the report to this Markdown file, between its markers")
	flag.Parse()
	o.brokers = strings.Split(*list, ",")
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	exit(run(ctx, o))
}

func exit(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "capacity:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func run(ctx context.Context, o options) (err error) {
	for _, b := range o.brokers {
		if !slices.Contains(brokers, b) {
			return fmt.Errorf("there is no broker %q: want %s", b, strings.Join(brokers, ", "))
		}
	}
	dir, err := os.MkdirTemp("", "bench-capacity-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if o.program == "" {
		o.program = filepath.Join(dir, "dispatcher")
		if err := process.BuildDispatcher(ctx, o.program); err != nil {
			return err
		}
	}
	m, others := make(measured), machine.WatchForeign()
	for round := range o.rounds {
		for _, i := range rand.Perm(len(o.brokers)) {
			if err := measure(ctx, o, o.brokers[i], filepath.Join(dir, fmt.Sprint(o.brokers[i], round)), m); err != nil {
				return fmt.Errorf("%s: %w", o.brokers[i], err)
			}
		}
	}
	text := m.report(o, machine.Describe(dir), others.Part())
	fmt.Print(text)
	if o.write == "" {
		return nil
	}
	return section.Write(o.write, "bench-capacity", text)
}

// measure starts a new broker and dispatcher, and measures every combination of mode, step count and size on them.
func measure(ctx context.Context, o options, on, dir string, m measured) (err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	b, err := startBroker(ctx, on, dir)
	if err != nil {
		return err
	}
	defer b.stop()
	s, err := serveSteps()
	if err != nil {
		return err
	}
	defer s.close()
	d, err := startDispatcher(ctx, o.program, dir, b.config, s.url)
	if err != nil {
		return err
	}
	defer d.Stop()
	var kinds []kind
	for _, mode := range modes {
		for _, n := range counts {
			for _, size := range sizes {
				kinds = append(kinds, kind{on, mode, n, size})
			}
		}
	}
	rand.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	if o.heat > 0 {
		heat := o
		heat.load = o.heat
		if _, err := s.load(ctx, heat, flowURL(d.URL, kind{on, "Never", 5, 1 << 10}), 1<<10, d.PID(), b.pid); err != nil {
			return d.Explain(err)
		}
	}
	for _, k := range kinds {
		c, err := s.load(ctx, o, flowURL(d.URL, k), k.size, d.PID(), b.pid)
		if err != nil {
			return fmt.Errorf("%v: %w", k, d.Explain(err))
		}
		m[k] = append(m[k], c)
		fmt.Fprintf(os.Stderr, "%v: %s\n", k, c)
	}
	return nil
}
