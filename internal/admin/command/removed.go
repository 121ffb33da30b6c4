package command

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

func (a *app) removedCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "removed",
		Short: "List events of removed flows, have them delivered, or drop them",
		Long: "Events that could not be delivered before their flow was removed wait until you\n" +
			"decide. Those of a flow that is there again are delivered by themselves.",
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			f, all, err := a.removed(c)
			switch {
			case err != nil:
				return err
			case a.asJSON():
				return printJSON(a, all...)
			case len(all) == 0:
				a.screen.Printf("No events of removed flows wait%s.\n", inNamespace(f))
				return nil
			}
			for _, r := range all {
				until := ""
				if r.Until != nil {
					until = ", until " + r.Until.Local().Format("2 January 15:04")
				}
				a.screen.Printf("%s  %s%s\n", a.screen.Bold(terminal.Text(f.short(r.Name))), terminal.Text(r.Kind)+": "+plural(r.Events, "event waits", "events wait"), until)
			}
			a.screen.Printf("\n%s\n", a.screen.Dim("To have them delivered: "+a.next("removed deliver NAME")+"\nTo drop them:           "+a.next("removed drop NAME")))
			return nil
		},
	}
	c.AddCommand(a.decideCommand("deliver", "Have the events of a removed flow delivered"), a.decideCommand("drop", "Drop the events of a removed flow for ever"))
	return c
}

// removed lists the removed flows in the fleet's namespace.
func (a *app) removed(c *cobra.Command) (*Fleet, []adminapi.Removed, error) {
	f, err := a.connect(c)
	if err != nil {
		return nil, nil, err
	}
	if f.Removed == nil {
		f.Removed = f.Dispatchers[0]
	}
	all, err := f.Removed.Removed(c.Context())
	return f, slices.DeleteFunc(all, func(r adminapi.Removed) bool {
		return f.Namespace != "" && !strings.HasPrefix(r.Name, f.Namespace+"/")
	}), err
}

func (a *app) decideCommand(verb, short string) *cobra.Command {
	yes, deliver := false, verb == "deliver"
	c := &cobra.Command{
		Use: verb + " NAME", Short: short, Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			f, all, err := a.removed(c)
			if err != nil {
				return err
			}
			all = slices.DeleteFunc(all, func(r adminapi.Removed) bool { return r.Name != args[0] && !strings.HasSuffix(r.Name, "/"+args[0]) })
			switch {
			case len(all) == 0:
				return fmt.Errorf("no events wait for a removed flow %q: \"%s\" lists those that do", args[0], a.next("removed"))
			case slices.ContainsFunc(all, func(r adminapi.Removed) bool { return r.Name != all[0].Name }):
				return usagef("there are several of that name: say which namespace, as in %s", all[0].Name)
			case !deliver && !yes && !isTerminal(a.In):
				return usagef("dropped is dropped for ever: add --yes if you are sure")
			case !deliver && !yes:
				question := fmt.Sprintf("Drop %s of %s for ever?", plural(all[0].Events, "event", "events"), terminal.Text(all[0].Name))
				if err := a.ask(c.Context(), question, errUnconfirmed); err != nil {
					return err
				}
			}
			if err := f.Removed.Decide(c.Context(), all[0].Name, deliver); err != nil {
				return err
			}
			done := map[bool]string{true: "being delivered", false: "dropped"}[deliver]
			a.screen.Printf("The events of %s are %s.\n", terminal.Text(f.short(all[0].Name)), done)
			return nil
		},
		ValidArgsFunction: func(c *cobra.Command, _ []string, _ string) (names []string, _ cobra.ShellCompDirective) {
			if f, all, err := a.removed(c); err == nil {
				for _, r := range all {
					names = append(names, f.short(r.Name))
				}
			}
			return completions(names), cobra.ShellCompDirectiveNoFileComp
		},
	}
	if !deliver {
		c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	}
	return c
}
