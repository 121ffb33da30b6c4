// Command sidestep writes, tests and runs workflows and event flows, and inspects them on a local dispatcher or in a cluster.
// Installed as kubectl-sidestep, it is the kubectl plugin "kubectl sidestep".
//
// The subcommands are in internal/admin/command and internal/standalone/cli. The connection to a cluster is in kube/tunnel.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/sidestep-dev/sidestep/cmd/internal/clients"
	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/internal/base/version"
	"github.com/sidestep-dev/sidestep/internal/standalone/cli"
	"github.com/sidestep-dev/sidestep/kube/tunnel"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func main() {
	os.Exit(run())
}

func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	return command.Run(ctx, command.Program{
		Name: os.Args[0], Args: os.Args[1:], Version: version.String(),
		In: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Connect: tunnel.Connect, ReadCluster: tunnel.Read,
		ReadFiles: func(paths []string, recursive bool) ([]map[string]any, error) {
			return manifest.Loader{Recursive: recursive}.Unstructured(paths)
		},
		Local: local(cli.Init, cli.Test, cli.Check, cli.Standalone, cli.Schema),
	})
}

func local(commands ...cli.Command) (all []command.Local) {
	for _, c := range commands {
		all = append(all, command.Local{Name: c.Name, About: c.About, Describe: c.Describe, Run: func(ctx context.Context, program string, args []string) int {
			return cli.Program{Name: program, Clients: clients.All, Stdout: os.Stdout, Stderr: os.Stderr}.Run(ctx, c, args)
		}})
	}
	return all
}
