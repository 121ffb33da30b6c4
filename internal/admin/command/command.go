package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/adopt"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Exit statuses.
const (
	exitOK    = 0
	exitError = 1 // includes "not found"
	exitUsage = 2 // invalid command line; nothing was done
)

// DefaultAddress is the default admin address of a standalone dispatcher.
const DefaultAddress = "127.0.0.1:9090"

// Program describes one invocation of the command.
type Program struct {
	// Name is the program's name, which begins with "kubectl-" for a kubectl plugin. Args are the arguments after it.
	Name string
	Args []string
	// Version is printed by --version.
	Version        string
	In             io.Reader
	Stdout, Stderr io.Writer
	// Connect connects to a cluster. It is nil in programs built without Kubernetes.
	Connect Connect
	// ReadCluster and ReadFiles give access to objects that no dispatcher need know, such as flows on other channels.
	ReadCluster func(Cluster) (_ adopt.Source, namespace string, _ error)
	ReadFiles   func(paths []string, recursive bool) ([]map[string]any, error)
	Local       []Local
}

// Run runs the command in the arguments, and returns the exit status.
func Run(ctx context.Context, p Program) int {
	a := &app{Program: p, status: exitOK, screen: terminal.New(p.Stdout, false), notes: terminal.New(p.Stderr, false)}
	a.plugin = strings.HasPrefix(filepath.Base(p.Name), "kubectl-")
	root := a.root()
	a.describeLocal(ctx, root)
	root.SetArgs(p.Args)
	root.SetIn(p.In)
	root.SetOut(p.Stdout)
	root.SetErr(p.Stderr)
	err := root.ExecuteContext(ctx)
	if a.fleet != nil && a.fleet.Close != nil {
		a.fleet.Close()
	}
	var usage usageError
	switch {
	case err == nil:
		return a.status
	case errors.As(err, &usage):
		a.fail(err.Error())
		return exitUsage
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		a.fail("stopped")
		return exitError
	}
	a.fail(a.explain(err))
	return exitError
}

// fail prints an error.
func (a *app) fail(text string) {
	a.notes.Printf("%s\n", fit(a.name()+": "+terminal.Lines(text), a.notes.Width))
}

// fit wraps long lines, preferably after a semicolon and otherwise between words. It leaves indented lines alone, because they
// are commands that users copy.
func fit(text string, width int) string {
	var out []string
	for _, line := range strings.Split(text, "\n") {
		if strings.HasPrefix(line, "  ") {
			out = append(out, line)
			continue
		}
		for terminal.Columns(line) > width {
			head, tail, found := strings.Cut(line, "; ")
			if !found || terminal.Columns(head) >= width {
				break
			}
			out, line = append(out, head+";"), tail
		}
		at := 0
		for i, word := range strings.Split(line, " ") {
			n := terminal.Columns(word)
			switch {
			case i == 0:
				out = append(out, word)
				at = n
				continue
			case at+1+n > width:
				out = append(out, "  "+word)
				at = 2 + n
				continue
			}
			out[len(out)-1] += " " + word
			at += 1 + n
		}
	}
	return strings.Join(out, "\n")
}

// app is one run of the command.
type app struct {
	Program
	plugin  bool
	screen  *terminal.Screen // stdout, for results
	notes   *terminal.Screen // stderr, for progress and warnings
	cluster Cluster
	address string
	output  string
	fleet   *Fleet
	status  int                                    // the exit status, unless there is an error
	flags   interface{ Changed(name string) bool } // the global flags
}

// name returns the program's name as the user has typed it.
func (a *app) name() string {
	if a.plugin {
		return "kubectl sidestep"
	}
	return "sidestep"
}

// next formats a suggested follow-up command, repeating any flags that selected the cluster or process.
func (a *app) next(line string) string {
	line = a.name() + " " + line
	c := &a.cluster
	for _, flag := range []struct{ name, short, value string }{
		{"address", "--address ", a.address},
		{"kubeconfig", "--kubeconfig ", c.Kubeconfig},
		{"context", "--context ", c.Context},
		{"system-namespace", "--system-namespace ", c.System},
		{"service-account", "--service-account ", c.ServiceAccount},
		{"namespace", "-n ", c.Namespace},
	} {
		if a.flags.Changed(flag.name) {
			line += " " + flag.short + words(flag.value)
		}
	}
	if c.All {
		line += " -A"
	}
	return line
}

func (a *app) root() *cobra.Command {
	root := group(&cobra.Command{
		Use:   "sidestep",
		Short: "Write, test, run and watch workflows and event flows",
		Long: "Sidestep runs durable workflows and Knative event flows. This program writes,\n" +
			"tests and runs them on this machine, and looks into those that run here or,\n" +
			"with -n, -A, --context or --kubeconfig, on a cluster.",
		Version:           a.Version,
		SilenceErrors:     true,
		SilenceUsage:      true,
		PersistentPreRunE: func(*cobra.Command, []string) error { return a.check() },
	})
	root.SetUsageTemplate(usageTemplate)
	if a.plugin {
		root.Annotations = map[string]string{cobra.CommandDisplayNameAnnotation: "kubectl sidestep"}
	}
	root.SetVersionTemplate("{{.Version}}\n")
	root.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		return usagef("%w; \"%s --help\" lists the flags", err, c.CommandPath())
	})
	f := root.PersistentFlags()
	a.flags = f
	f.StringVar(&a.address, "address", DefaultAddress, "admin `address` of a dispatcher on this machine")
	f.StringVarP(&a.output, "output", "o", "text", "`format`: text, or json with one object a line")
	f.StringVarP(&a.cluster.Namespace, "namespace", "n", "", "`namespace` of the flows, on a cluster")
	f.BoolVarP(&a.cluster.All, "all-namespaces", "A", false, "flows of all namespaces of a cluster")
	f.StringVar(&a.cluster.Kubeconfig, "kubeconfig", "", "`file` that says how to reach the cluster")
	f.StringVar(&a.cluster.Context, "context", "", "`context` of the kubeconfig")
	f.StringVar(&a.cluster.System, "system-namespace", "knative-eventing", "`namespace` of the dispatchers")
	f.StringVar(&a.cluster.ServiceAccount, "service-account", "",
		"`name` of a ServiceAccount to act as, if the kubeconfig has no token")
	section(root, "Write and run, on this machine", append(a.localCommands(), a.wrapCommand())...)
	section(root, "Send and watch", a.flowsCommand(), a.sendCommand(), a.eventsCommand(), a.whyCommand(), a.runsCommand(), a.joinsCommand(), a.uiCommand())
	section(root, "Repair", a.cancelCommand(), a.forgetCommand(), a.captureCommand(), a.deadCommand(), a.migrateCommand(), a.replayCommand(), a.pauseCommand(true), a.pauseCommand(false),
		a.releaseCommand(), a.removedCommand())
	section(root, "Plan", a.adoptCommand(), a.shadowCommand(), a.adviseCommand(), a.colocateCommand(), a.capacityCommand())
	plainUse(root)
	return root
}

// section adds commands under a heading of the help.
func section(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, c := range commands {
		c.GroupID = title
		root.AddCommand(c)
	}
}

// plainUse removes "[flags]" from every usage line, since all commands have flags.
func plainUse(c *cobra.Command) {
	c.DisableFlagsInUseLine = true
	for _, sub := range c.Commands() {
		plainUse(sub)
	}
}

func (a *app) check() error {
	if a.output != "text" && a.output != "json" {
		return usagef("-o is %q: want text or json", a.output)
	}
	return nil
}

// onCluster reports whether the command targets a cluster rather than a local process.
func (a *app) onCluster(c *cobra.Command) bool {
	f := c.Flags()
	return !f.Changed("address") && (a.plugin || f.Changed("namespace") || f.Changed("all-namespaces") || f.Changed("kubeconfig") || f.Changed("context"))
}

// connect connects to the dispatchers that the flags select.
func (a *app) connect(c *cobra.Command) (f *Fleet, err error) {
	switch {
	case !a.onCluster(c):
		f, err = local(a.address, a.cluster.Namespace)
	case a.Connect == nil:
		return nil, usagef("this program was built without what it takes to reach a cluster: give an --address")
	default:
		f, err = a.Connect(c.Context(), a.cluster)
	}
	a.fleet = f
	return f, err
}

// group sets up a command that only has subcommands.
func group(c *cobra.Command) *cobra.Command {
	c.RunE = func(c *cobra.Command, _ []string) error { return c.Help() }
	c.SuggestionsMinimumDistance = 2
	c.Args = func(c *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		if near := c.SuggestionsFor(args[0]); len(near) > 0 {
			return usagef("there is no command %q; did you mean \"%s %s\"?", args[0], c.CommandPath(), near[0])
		}
		return usagef("there is no command %q; \"%s --help\" lists them", args[0], c.CommandPath())
	}
	return c
}

// usageTemplate is cobra's usage template, adapted to 80 columns.
const usageTemplate = `Usage:
  {{if .HasAvailableSubCommands}}{{.CommandPath}} COMMAND{{else}}{{.UseLine}}{{end}}
{{- if .HasAvailableSubCommands}}
{{- range $group := .Groups}}

{{.Title}}:
{{- range $.Commands}}{{if eq .GroupID $group.ID}}
  {{rpad .Name .NamePadding}} {{.Short}}{{end}}{{end}}
{{- end}}

{{if .Groups}}Other commands{{else}}Commands{{end}}:
{{- range .Commands}}{{if and (not .GroupID) (or .IsAvailableCommand (eq .Name "help"))}}
  {{rpad .Name .NamePadding}} {{.Short}}{{end}}{{end}}
{{- end}}
{{- if .HasAvailableLocalFlags}}

Flags:
{{.LocalFlags.FlagUsagesWrapped 80 | trimTrailingWhitespaces}}
{{- end}}
{{- if .HasAvailableInheritedFlags}}

Flags of all commands:
{{.InheritedFlags.FlagUsagesWrapped 80 | trimTrailingWhitespaces}}
{{- end}}

Exit status: 0, 1 if something failed or is not there, 2 if it was misspelt.
`

// explain returns an error's text. If no local dispatcher could be reached, it adds hints on how to start or address one.
func (a *app) explain(err error) string {
	var dial *net.OpError
	if errors.As(err, &dial) && dial.Op == "dial" && a.fleet != nil && a.fleet.Close == nil {
		return fmt.Sprintf("no dispatcher answers at %s (%v).\n"+
			"Start one:              sidestep standalone -f FILE\n"+
			"or say where it is:     %s --address HOST:PORT ...\n"+
			"or ask a cluster's:     %s -n NAMESPACE ...", a.address, dial.Err, a.name(), a.name())
	}
	return reason(err)
}

// reason returns an error's text without the request URL, since a dispatcher's in-cluster address is useless to the user.
func reason(err error) string {
	var call *url.Error
	if errors.As(err, &call) && !errors.Is(err, io.EOF) {
		return call.Err.Error()
	}
	return err.Error()
}

// skipped warns that one of several dispatchers did not respond.
func (a *app) skipped(d Dispatcher, err error) {
	a.notes.Printf("%s: %s does not answer, and what it alone knows is missing: %s\n", a.name(), d.Name, terminal.Text(reason(err)))
}

// asJSON reports whether the user requested JSON output.
func (a *app) asJSON() bool { return a.output == "json" }

// printJSON writes each value on a line.
func printJSON[T any](a *app, all ...T) error {
	out := json.NewEncoder(a.Stdout)
	out.SetEscapeHTML(false)
	for _, v := range all {
		if err := out.Encode(v); err != nil {
			return err
		}
	}
	return nil
}

// isTerminal reports whether r is a terminal, so that the user can be prompted.
func isTerminal(r io.Reader) bool {
	f, ok := r.(*os.File)
	return ok && terminal.Is(f)
}

// filters adds the flags that filter events by type, source and age.
func filters(c *cobra.Command, choice *adminapi.Choice) {
	f := c.Flags()
	f.StringVar(&choice.Type, "type", "", "only events of this CloudEvents type")
	f.StringVar(&choice.Source, "source", "", "only events from this source")
	f.Func("older-than", "only what happened at least this `duration` ago: 30m, 12h, 7d", func(s string) (err error) {
		choice.OlderThan, err = notation.ParseDuration(s)
		return err
	})
}
