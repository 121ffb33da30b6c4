package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/standalone/replay"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// replayFlag makes standalone run one captured event and exit.
const (
	replayFlag  = "replay"
	replayUsage = "`FILE` of \"sidestep capture\": run its event here, say what became of it, and end; --replay FILE --help lists the flags for that"
)

// isReplay reports whether args contains --replay.
func isReplay(args []string) bool {
	return slices.ContainsFunc(args, func(arg string) bool {
		name, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(arg, "-"), "-"), "=")
		return name == replayFlag && strings.HasPrefix(arg, "-")
	})
}

func runReplay(ctx context.Context, p Program, args []string) error {
	c, err := p.replayFlags(args)
	if err != nil {
		return err
	}
	c.Stdout, c.Stderr = p.Stdout, p.Stderr
	err = replay.Run(ctx, c)
	var problems manifest.Problems
	switch {
	case errors.As(err, &problems):
		return usageError{problems}
	case errors.Is(err, replay.ErrFailed):
		return reportedError{err, ExitError}
	case errors.Is(err, replay.ErrHeld):
		return reportedError{err, ExitUsage}
	case ctx.Err() != nil && err != nil:
		return errors.New("stopped before the end of the event was known")
	}
	return err
}

func (p Program) replayFlags(args []string) (c replay.Config, err error) {
	flags := p.flagSet("standalone --replay FILE", "[-f PATH ...] [FLAGS]",
		"Runs a captured event through its flow again, each step once, in a process of\n"+
			"its own. Steps are called on this machine alone. The exit status is 0 if the\n"+
			"event went through, 1 if it failed again, and 2 if a step has no address here.")
	flags.StringVar(&c.File, replayFlag, "", "`FILE` that \"sidestep capture\" has written, or - for the standard input")
	flags.Func("f", "`PATH` of a YAML file, or of a folder of them, whose objects take the place of those in FILE; may be given several times",
		func(path string) error {
			c.Paths = append(c.Paths, path)
			return nil
		})
	c.Loader.Services = serviceFlag(flags)
	recursiveFlag(flags, &c.Loader.Recursive)
	flags.BoolVar(&c.Remote, "call-remote", false, "call steps that are on other machines, too, where FILE says that they are")
	output := flags.String("output", "text", "`FORMAT` of the report: text or json")
	level := flags.String("log-level", "error", "least `LEVEL` that is logged: debug, info, warn or error")
	format := flags.String("log-format", "text", "`FORMAT` of the log: text or json")
	if err := p.parseFlags(flags, args); err != nil {
		return c, err
	}
	if err := onlyFlags(flags); err != nil {
		return c, err
	}
	switch {
	case c.File == "":
		return c, usageError{errors.New("--replay names no file")}
	case *output != "text" && *output != "json":
		return c, usageError{fmt.Errorf("--output is %q: want text or json", *output)}
	}
	c.JSON = *output == "json"
	c.Logger, err = newLogger(p.Stderr, *level, *format)
	return c, err
}
