// Package cli implements the commands that work on files and need no running dispatcher. Both dispatcher and sidestep offer them.
package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"

	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/standalone"
)

// Exit statuses.
const (
	ExitOK    = 0
	ExitError = 1
	ExitUsage = 2 // bad arguments or invalid files; nothing was started
)

// Program is the program that offers a command.
type Program struct {
	// Name is the program's name as the user types it.
	Name           string
	Clients        standalone.Clients
	Stdout, Stderr io.Writer

	describe func(use, about string, flags *flag.FlagSet) // if set, is called with the help, which is then not printed to Stderr
}

// Command is a subcommand, named by the first argument.
type Command struct {
	Name, About string
	Run         func(ctx context.Context, p Program, args []string) error
}

// Describe returns the usage line, description and flags that the command would print for --help with these arguments.
func (c Command) Describe(ctx context.Context, args []string) (use, about string, flags *flag.FlagSet) {
	p := Program{describe: func(u, a string, f *flag.FlagSet) { use, about, flags = u, a, f }}
	_ = c.Run(ctx, p, append([]string{"--help"}, args...)) // always flag.ErrHelp
	return use, about, flags
}

// Run runs a command, prints its error, and returns the exit status.
func (p Program) Run(ctx context.Context, c Command, args []string) int {
	var usage usageError
	var reported reportedError
	switch err := c.Run(ctx, p, args); {
	case err == nil, errors.Is(err, flag.ErrHelp):
		return ExitOK
	case errors.As(err, &reported):
		return reported.status
	case errors.As(err, &usage):
		fmt.Fprintln(p.Stderr, terminal.Lines(err.Error()))
		return ExitUsage
	default:
		fmt.Fprintf(p.Stderr, "%s: %s\n", p.Name, terminal.Lines(err.Error()))
		return ExitError
	}
}

// usageError is a mistake in the user's arguments or files. Nothing was started.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

// Usagef returns an error that ends the program with ExitUsage.
func Usagef(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// reportedError is an error that has already been shown to the user.
type reportedError struct {
	error
	status int
}
