// Command cascade compares two Brokers on a real cluster: one of class Sidestep, and an MTChannelBasedBroker with
// InMemoryChannel. It sends events through a chain of five Triggers, alternating between the Brokers.
//
//	this process --> kubectl: the objects below, and "send a round" to the pod
//
//	the pod:  POST --> Broker --> Trigger 1 --> /step/1 --.
//	                     ^------------ its answer --------'
//	                     '----------> Trigger 5 --> /step/5
//
// One pod of this program plays all steps, so that all timestamps come from one clock. The image is loaded into the cluster of
// hack/cluster, where Knative Eventing and Sidestep must be installed.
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

	"github.com/sidestep-dev/sidestep/hack/bench/internal/machine"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/section"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout, os.Stderr); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "cascade:", err)
		os.Exit(1)
	}
}

type options struct {
	rounds, events                 int
	namespace, load, write, listen string
}

func parse(args []string, stderr io.Writer) (options, error) {
	var o options
	f := flag.NewFlagSet("cascade", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.IntVar(&o.rounds, "rounds", 10, "`NUMBER` of rounds, each with both Brokers in a shuffled order")
	f.IntVar(&o.events, "events", 100, "`NUMBER` of events in a round, one after the other")
	f.StringVar(&o.namespace, "namespace", "bench-cascade", "`NAME` of the namespace that is made, and deleted at the end")
	f.StringVar(&o.load, "load", "../cluster load", "`PROGRAM` that puts an image into the cluster, given NAME=PROGRAM")
	f.StringVar(&o.write, "write", "", "also write the tables to this Markdown `FILE`, between its markers")
	f.StringVar(&o.listen, "listen", "", "be the steps, at this `ADDRESS` (the program starts itself so in the cluster)")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 || o.rounds < 1 || o.events < 1 {
		return o, errors.New("there is at least 1 round with 1 event, and there are no arguments")
	}
	return o, nil
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	o, err := parse(args, stderr)
	if err != nil {
		return err
	}
	if o.listen != "" {
		return serve(ctx, o.listen)
	}
	r, err := measure(ctx, &o, stderr)
	if err != nil {
		return err
	}
	text := r.report(machine.Describe(os.TempDir()).String())
	fmt.Fprint(stdout, text)
	if o.write != "" {
		return section.Write(o.write, sectionName, text)
	}
	return nil
}
