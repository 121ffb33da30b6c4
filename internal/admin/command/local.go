package command

import (
	"context"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// Local is a subcommand that works on local files. It is passed in, so that this package need not import the engine.
type Local struct {
	Name, About string
	// Run reads its own flags, prints its errors under the program's name, and returns the exit status.
	Run func(ctx context.Context, program string, args []string) int
	// Describe returns the usage line, the description and the flags, for help and completion.
	Describe func(ctx context.Context, args []string) (use, about string, flags *flag.FlagSet)
}

// oneLetter matches the long form that cobra's help invents for a flag such as -f.
var oneLetter = regexp.MustCompile(`, --\w( [A-Z]*)`)

func (a *app) localCommands() (all []*cobra.Command) {
	for _, l := range a.Local {
		c := &cobra.Command{Use: l.Name, Short: strings.ToUpper(l.About[:1]) + l.About[1:], DisableFlagParsing: true}
		c.RunE = func(c *cobra.Command, args []string) error {
			if slices.Contains(args, "--help") || slices.Contains(args, "-h") {
				return c.Help()
			}
			a.status = l.Run(c.Root().Context(), a.name(), args)
			return nil
		}
		c.SetHelpFunc(func(c *cobra.Command, _ []string) {
			fmt.Fprintf(a.Stdout, "%s\n\n%s", c.Long, oneLetter.ReplaceAllString(c.UsageString(), "$1     "))
		})
		all = append(all, c)
	}
	return all
}

// describeLocal makes help and completion work for a subcommand in a.Local, which parses its own flags. It gives cobra those flags, and
// removes the global flags, which the subcommand would reject.
func (a *app) describeLocal(ctx context.Context, root *cobra.Command) {
	args := a.Args
	if len(args) > 0 && (args[0] == "help" || strings.HasPrefix(args[0], cobra.ShellCompRequestCmd)) {
		args = args[1:]
	}
	c, args, _ := root.Find(args)
	if i := slices.IndexFunc(a.Local, func(l Local) bool { return l.Name == c.Name() }); i >= 0 && c.Parent() == root {
		var flags *flag.FlagSet
		c.Use, c.Long, flags = a.Local[i].Describe(ctx, args)
		root.ResetFlags()
		c.ResetFlags()
		if c.Flags().AddGoFlagSet(flags); strings.HasPrefix(a.Args[0], cobra.ShellCompRequestCmd) {
			completeShortFlags(c, flags)
		}
	}
}

// completeShortFlags offers a flag such as -f without the long form that cobra would invent.
func completeShortFlags(c *cobra.Command, flags *flag.FlagSet) {
	offers := map[string][]string{} // completions, keyed by the text that the user has typed so far
	flags.VisitAll(func(f *flag.Flag) {
		if len(f.Name) == 1 {
			c.Flag(f.Name).Hidden = true
			offer := "-" + f.Name + "\t" + f.Usage
			offers["-"], offers["-"+f.Name] = append(offers["-"], offer), []string{offer}
		}
	})
	c.ValidArgsFunction = func(_ *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return offers[typed], cobra.ShellCompDirectiveDefault
	}
}
