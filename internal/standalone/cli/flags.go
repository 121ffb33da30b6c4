package cli

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/standalone"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// flagSet returns an empty set of flags for a command, with its help.
func (p Program) flagSet(name, arguments, about string) *flag.FlagSet {
	f := flag.NewFlagSet(name, flag.ContinueOnError)
	f.Usage = func() {
		if p.describe != nil {
			p.describe(name+" "+arguments, about, f)
			return
		}
		fmt.Fprintf(p.Stderr, "Usage: %s %s %s\n\n%s\n\nFlags:\n", p.Name, name, arguments, about)
		f.PrintDefaults()
	}
	return f
}

// parseFlags parses a command's flags. On an error it suppresses the usage text, which would scroll the error out of view.
func (p Program) parseFlags(f *flag.FlagSet, args []string) error {
	usage := f.Usage
	f.Usage = func() {}
	f.SetOutput(io.Discard)
	err := f.Parse(args)
	f.SetOutput(p.Stderr)
	f.Usage = usage
	switch {
	case errors.Is(err, flag.ErrHelp):
		usage()
		return err
	case err != nil:
		return usageError{fmt.Errorf(`%w%s; "%s %s --help" lists the flags`, err, nearFlag(f, err), p.Name, f.Name())}
	}
	return nil
}

// parseArguments is like parseFlags, but also returns the positional arguments. Flags may follow them.
func (p Program) parseArguments(f *flag.FlagSet, args []string) (others []string, _ error) {
	for {
		if err := p.parseFlags(f, args); err != nil || f.NArg() == 0 {
			return others, err
		}
		others, args = append(others, f.Arg(0)), f.Args()[1:]
	}
}

// envFlag defines the flag --env, and returns the map that gets its values.
func envFlag(f *flag.FlagSet) map[string]string {
	env := map[string]string{}
	f.Func("env", "`NAME=VALUE` of $env.NAME, in each workflow that declares it; may be given several times", func(pair string) error {
		name, value, found := strings.Cut(pair, "=")
		if env[name] = value; !found {
			return errors.New("want NAME=VALUE")
		}
		return nil
	})
	return env
}

// serviceFlag defines the flag --service, and returns the map that gets its values.
func serviceFlag(f *flag.FlagSet) map[string]string {
	services := map[string]string{}
	f.Func("service", "`NAME=URL` of a Service, declared or not; NAME may be NAMESPACE/NAME; may be given several times", func(pair string) error {
		name, address, found := strings.Cut(pair, "=")
		if !found {
			return errors.New("want NAME=URL, such as billing=http://127.0.0.1:9301")
		}
		if earlier, twice := services[name]; twice && earlier != address {
			return errors.New("the Service is given twice; for several replicas, write NAME=URL,URL")
		}
		services[name] = address
		return nil
	})
	return services
}

// recursiveFlag defines -R and --recursive, as kubectl has them.
func recursiveFlag(f *flag.FlagSet, recursive *bool) {
	f.BoolVar(recursive, "R", false, "also read the subfolders of each folder")
	f.BoolVar(recursive, "recursive", false, "the same as -R")
}

// nearFlag returns a "did you mean" hint if err is about an undefined flag that resembles a known one.
func nearFlag(f *flag.FlagSet, err error) string {
	_, name, undefined := strings.Cut(err.Error(), "not defined: -")
	if !undefined {
		return ""
	}
	var flags []string
	f.VisitAll(func(known *flag.Flag) { flags = append(flags, known.Name) })
	near := notation.Nearest(name, slices.Values(flags))
	if len(near) < 2 { // do not suggest one-letter flags, which resemble any short word
		return ""
	}
	return "; did you mean --" + near + "?"
}

// Duration is a flag that takes the same forms as settings: 30s, 2m, PT1M.
type Duration time.Duration

func (d *Duration) String() string { return time.Duration(*d).String() }

// Set implements flag.Value.
func (d *Duration) Set(s string) error {
	v, err := manifest.ParseDuration(s)
	*d = Duration(v)
	return err
}

// newLogger returns a logger that writes messages of at least the given level to w, as text or as JSON.
func newLogger(w io.Writer, level, format string) (*slog.Logger, error) {
	o := new(slog.HandlerOptions)
	var l slog.Level
	if err := l.UnmarshalText([]byte(strings.ToUpper(level))); err != nil {
		return nil, usageError{fmt.Errorf("--log-level is %q: want debug, info, warn or error", level)}
	}
	o.Level = l
	switch format {
	case "text":
		return slog.New(slog.NewTextHandler(w, o)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, o)), nil
	}
	return nil, usageError{fmt.Errorf("--log-format is %q: want text or json", format)}
}

// inUse adds the name of the responsible flag to an "address in use" error. It returns other errors unchanged.
func inUse(err error, c *standalone.Config) error {
	var op *net.OpError
	if !errors.Is(err, errInUse) || !errors.As(err, &op) || op.Addr == nil {
		return err
	}
	for _, f := range []struct{ name, address string }{{"--listen", c.Listen}, {"--admin", c.Admin}} {
		if a, bad := net.ResolveTCPAddr("tcp", f.address); bad == nil && a.String() == op.Addr.String() {
			return fmt.Errorf("%s %s: another process listens there; end it, or give another address (port 0 is any that is free): %w",
				f.name, f.address, err)
		}
	}
	return err
}
