// Command sidestep shows and runs event flows, of a dispatcher on this machine or of a cluster.
// Under the name kubectl-sidestep it is the kubectl plugin "kubectl sidestep".
//
// main only wires: the verbs are in internal/ops/command, the way into a cluster is in kube/tunnel.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/sidestep-dev/sidestep/internal/base/version"
	"github.com/sidestep-dev/sidestep/internal/ops/command"
	"github.com/sidestep-dev/sidestep/kube/tunnel"
)

func main() {
	os.Exit(run())
}

func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends it at once
	return command.Run(ctx, command.Program{
		Name: os.Args[0], Args: os.Args[1:], Version: version.String(),
		In: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Connect: tunnel.Connect,
	})
}
