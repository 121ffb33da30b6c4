// Command dispatcher moves events through channels.
//
//	dispatcher run                                 on a cluster: deliver the events of its channels
//	dispatcher store                               on a cluster: keep their logs, where there is no broker
//	dispatcher history                             on a cluster: keep the history of runs
//	dispatcher standalone -f PATH [-f PATH ...]    run flows from YAML files
//	dispatcher standalone --replay FILE            run one captured event again, and report its outcome
//	dispatcher check -f PATH [-f PATH ...]         report their problems, and start nothing
//	dispatcher replace-key                         replace the key that standalone signs with
//	dispatcher downgrade -f PATH [-f PATH ...]     convert the streams of a NATS cluster for older builds
//	dispatcher rollback -f PATH [-f PATH ...]      convert the stored data for older releases
//	dispatcher --version
//
// This package only does the wiring. The logic is in kube/serve, internal/natsserver/store and internal/standalone.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/sidestep-dev/sidestep/cmd/internal/clients"
	"github.com/sidestep-dev/sidestep/internal/base/version"
	"github.com/sidestep-dev/sidestep/internal/standalone/cli"
)

// Exit statuses.
const (
	exitOK    = cli.ExitOK
	exitUsage = cli.ExitUsage
)

func main() {
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr))
}

var commands = append(slices.Clip(clusterCommands), cli.Standalone, cli.Check, cli.ReplaceKey, cli.Downgrade, cli.Rollback)

func run(args []string, stdout, stderr io.Writer) int {
	if len(args) == 0 || args[0] == "-h" || args[0] == "--help" || args[0] == "help" {
		usage(stderr)
		if len(args) == 0 {
			return exitUsage
		}
		return exitOK
	}
	if args[0] == "--version" || args[0] == "-version" || args[0] == "version" {
		fmt.Fprintln(stdout, version.String())
		return exitOK
	}
	for _, c := range commands {
		if c.Name == args[0] {
			ctx, stop := untilSignal(context.Background())
			defer stop()
			return cli.Program{Name: "dispatcher", Clients: clients.All, Stdout: stdout, Stderr: stderr}.Run(ctx, c, args[1:])
		}
	}
	usage(stderr)
	hint := ""
	if strings.HasPrefix(args[0], "-") {
		hint = ": flags come after the command"
	}
	fmt.Fprintf(stderr, "\ndispatcher: unknown command %q%s\n", args[0], hint)
	return exitUsage
}

func usage(w io.Writer) {
	fmt.Fprint(w, "Sidestep runs durable workflows and Knative event flows. This is its server;\n"+
		"the program sidestep writes, tests and looks into them.\n\n"+
		"Usage: dispatcher COMMAND [FLAGS]\n\nCommands:\n")
	for _, c := range commands {
		fmt.Fprintf(w, "  %-12s %s\n", c.Name, c.About)
	}
	fmt.Fprint(w, "\n\"dispatcher COMMAND --help\" lists a command's flags; \"dispatcher --version\" says which one this is.\n")
}

// untilSignal returns a context that is cancelled by the first SIGTERM or SIGINT. A second signal exits the process at once.
func untilSignal(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, os.Interrupt)
	done := make(chan struct{})
	go func() {
		select {
		case <-signals:
			cancel()
		case <-done:
			return
		}
		select {
		case s := <-signals:
			number, _ := s.(syscall.Signal)
			os.Exit(128 + int(number))
		case <-done:
		}
	}()
	return ctx, func() {
		signal.Stop(signals)
		close(done)
		cancel()
	}
}
