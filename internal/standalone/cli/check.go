package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/standalone"
)

// Check is the command "check".
var Check = Command{
	Name:  "check",
	About: "say what is wrong with YAML files, and start nothing",
	Run:   runCheck,
}

func runCheck(_ context.Context, p Program, args []string) error {
	var c standalone.Config
	flags := p.flagSet("check", "[-f] PATH ... [FLAGS]",
		"Reads files as standalone does. The exit status is 2 if they cannot be used;\nwarnings do not change it.")
	fileFlags(flags, &c)
	more, err := p.parseArguments(flags, args)
	if err != nil {
		return err
	}
	if c.Paths = append(c.Paths, more...); len(c.Paths) == 0 {
		return usageError{errNoFile}
	}
	set, err := c.Loader().Load(c.Paths)
	if err == nil {
		err = set.CheckEnv("--env", c.Env)
	}
	if err != nil {
		return usageError{err}
	}
	for _, n := range slices.Concat(set.Notices, set.Traps()) {
		fmt.Fprintln(p.Stderr, terminal.Lines(fmt.Sprint(n)))
	}
	if len(set.NeverMatch) > 0 {
		return usageError{set.NeverMatch}
	}
	_, err = fmt.Fprintf(p.Stdout, "can be used: %s\n", set)
	return err
}
