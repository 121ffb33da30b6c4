package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/charts"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/machine"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/section"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout, os.Stderr); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "talk:", err)
		os.Exit(1)
	}
}

type options struct {
	rounds, largest        int
	namespace, load, write string
	keep                   bool
	mesh                   bool // Sidestep runs in an Istio mesh
	autoscalers            bool // dispatchers call the pods of Knative Services directly, not through the activator
	most                   time.Duration
	zeroRounds             int
	zeroFlows              string
	onlyZero               bool
	part                   part
}

func parse(args []string, stderr io.Writer) (options, error) {
	var o options
	f := flag.NewFlagSet("talk", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.IntVar(&o.rounds, "rounds", 25, "`NUMBER` of rounds with small payloads, each with every way in a shuffled order; there are fewer with large ones")
	f.DurationVar(&o.most, "most", 150*time.Second, "begin no more rounds with payloads of a size after this `TIME`; there are six sizes")
	f.IntVar(&o.largest, "largest", 512, "leave out payloads of more `MIB`")
	f.IntVar(&o.zeroRounds, "zero-rounds", 3, "`NUMBER` of rounds with steps that start from zero; 0 leaves them out")
	f.StringVar(&o.zeroFlows, "zero-flows", "", "measure only these `FLOWS` from zero, out of quick,five,ten,workflow")
	f.BoolVar(&o.onlyZero, "only-zero", false, "measure only the flows from zero")
	f.DurationVar(&o.part.start, "start", 0, "as a step, need this `TIME` to start")
	f.StringVar(&o.namespace, "namespace", "bench-talk", "`NAME` of the namespace that is made, and deleted at the end")
	f.BoolVar(&o.keep, "keep", false, "do not delete it, and use the pods that an earlier run has kept")
	f.StringVar(&o.load, "load", "../cluster load", "`PROGRAM` that puts an image into the cluster, given NAME=PROGRAM")
	f.StringVar(&o.write, "write", "", "also write the tables to this Markdown `FILE`, between its markers, and draw the charts beside it")
	f.StringVar(&o.part.listen, "listen", "", "be a part of what is measured, at this `ADDRESS` (the program starts itself so in the cluster)")
	f.IntVar(&o.part.step, "step", 0, "be the step with this `NUMBER`, and not the client")
	f.StringVar(&o.part.next, "next", "", "`URL` of the next step, or after the last one of the client")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 || o.rounds < 1 || o.largest < 1 {
		return o, errors.New("there is at least 1 round, with payloads of up to 1 MiB or more, and there are no arguments")
	}
	return o, nil
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	o, err := parse(args, stderr)
	if err != nil {
		return err
	}
	if o.part.listen != "" {
		return o.part.serve(ctx)
	}
	name := sectionName
	if o.mesh = inMesh(ctx, "sidestep-dispatcher"); o.mesh {
		name, o.largest = meshSection, min(o.largest, meshLargest)
	} else if o.autoscalers = readsAutoscalers(ctx); o.autoscalers {
		name = autoscalersSection
	}
	if o.write != "" { // check the output file now, rather than fail after the whole benchmark
		document, err := os.ReadFile(o.write)
		if err == nil {
			_, err = section.Text(document, name)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", o.write, err)
		}
	}
	if o.zeroRounds > 0 && (o.onlyZero || name == sectionName) {
		text, err := measureFromZero(ctx, &o, stderr)
		if err != nil {
			return err
		}
		text += fmt.Sprintf("\nMeasured on %s. Rounds: %d, of which the table has the medians.\n", machine.Describe(os.TempDir()), o.zeroRounds)
		if fmt.Fprint(stdout, text); o.write != "" {
			err = section.Write(o.write, zeroSection, text)
		}
		if err != nil || o.onlyZero {
			return err
		}
	}
	r, err := measure(ctx, &o, stderr)
	if err != nil {
		return err
	}
	text := r.report(machine.Describe(os.TempDir()).String())
	fmt.Fprint(stdout, text)
	if o.write == "" {
		return nil
	}
	if err := section.Write(o.write, name, text); err != nil || name != sectionName { // only the default section has charts
		return err
	}
	return charts.Draw(o.write, sectionName)
}
