package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"time"

	"github.com/sidestep-dev/sidestep/internal/standalone"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Standalone is the command "standalone".
var Standalone = Command{
	Name:  "standalone",
	About: "run flows from YAML files, with a store in this process",
	Run:   runStandalone,
}

func runStandalone(ctx context.Context, p Program, args []string) error {
	if isReplay(args) {
		return runReplay(ctx, p, args)
	}
	c, err := p.standaloneFlags(args)
	if err != nil {
		return err
	}
	c.Stdout = p.Stdout
	LeaveHeadroom()
	CollectLessOften()
	err = inUse(standalone.Run(ctx, c), &c)
	var problems manifest.Problems
	if errors.As(err, &problems) {
		return usageError{problems}
	}
	return err
}

var errNoFile = errors.New("no file: give at least one with -f")

// fileFlags defines the flags that name the files and say how to read them.
func fileFlags(flags *flag.FlagSet, c *standalone.Config) {
	c.Env, c.Services = envFlag(flags), serviceFlag(flags)
	recursiveFlag(flags, &c.Recursive)
	flags.Func("f", "`PATH` of a YAML file, or of a folder of them, or - for the standard input; may be given several times", func(s string) error {
		c.Paths = append(c.Paths, s)
		return nil
	})
}

func (p Program) standaloneFlags(args []string) (standalone.Config, error) {
	c := standalone.Config{Drain: 30 * time.Second, Clients: p.Clients}
	flags := p.flagSet("standalone", "-f PATH [-f PATH ...] [FLAGS]",
		"Runs the flows in the files until SIGTERM or SIGINT. Edits to the files apply\n"+
			"while it runs. A second signal ends it at once; nothing stored is lost.")
	fileFlags(flags, &c)
	flags.StringVar(&c.Listen, "listen", "127.0.0.1:8080", "`ADDRESS` that takes events; port 0 chooses a free one")
	flags.StringVar(&c.Admin, "admin", "127.0.0.1:9090",
		"`ADDRESS` of the page of flows, /healthz, /readyz, /metrics, /debug/hops, /debug/dead-letters and /debug/pprof")
	flags.BoolVar(&c.ShowPayloads, "show-payloads", false, "show the data of dead letters and runs on that page")
	flags.StringVar(&c.Data, "data", "",
		"`FOLDER` for what must outlive the process (default $XDG_STATE_HOME/sidestep or ~/.local/state/sidestep)")
	flags.BoolVar(&c.DiscardRemoved, "discard-removed", false,
		"drop the events of flows that the files no longer name, once they had dispatch.drainOnDelete to be delivered; without it they wait")
	flags.StringVar(&c.Key, "key", "",
		"`FILE` of a key for processes that run the same files on one external broker, each with its own --data, or after one is lost; made if it is absent")
	flags.StringVar(&c.Secrets, "secrets", "", "`FOLDER` with the files NAMESPACE/NAME/KEY of the secrets that workflows, sources and sinks may use")
	flags.Var((*Duration)(&c.Drain), "drain", "`DURATION` that what is in flight may take when told to stop")
	flags.String(replayFlag, "", replayUsage) // defined only for the help text; runReplay parses this flag
	flags.StringVar(&c.SlipKey, "slip-key", "", "`FILE` of the Ed25519 key that signs calls to sidecars; created if missing")
	flags.StringVar(&c.Zone, "zone", "", "`NAME` of the zone that this is in; chains run in LocalPods of it, while they have room")
	output := flags.String("output", "text", "`FORMAT` of the addresses that are printed: text or json")
	level := flags.String("log-level", "info", "least `LEVEL` that is logged: debug, info, warn or error")
	format := flags.String("log-format", "text", "`FORMAT` of the log: text or json")
	if err := p.parseFlags(flags, args); err != nil {
		return c, err
	}
	if err := onlyFlags(flags); err != nil {
		return c, err
	}
	switch *output {
	case "text", "json":
		c.JSON = *output == "json"
	default:
		return c, usageError{fmt.Errorf("--output is %q: want text or json", *output)}
	}
	var err error
	if c.Logger, err = newLogger(p.Stderr, *level, *format); err != nil {
		return c, err
	}
	return c, checkStandalone(&c)
}

func onlyFlags(flags *flag.FlagSet) error {
	if flags.NArg() > 0 {
		return usageError{fmt.Errorf("unexpected argument %q: files are given with -f", flags.Arg(0))}
	}
	return nil
}

func checkStandalone(c *standalone.Config) error {
	err := c.Validate()
	if _, port, _ := net.SplitHostPort(c.Listen); c.Listen == c.Admin && c.Listen != "" && port != "0" {
		err = errors.Join(err, fmt.Errorf("--listen and --admin are both %s: give them an address each", c.Listen))
	}
	if err != nil {
		return usageError{err}
	}
	return nil
}
