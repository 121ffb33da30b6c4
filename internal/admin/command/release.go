package command

import (
	"cmp"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

func (a *app) releaseCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "release FLOW",
		Short: "Run events that wait for a newer version of a flow",
		Long: "A standalone process does not run events of a newer version of a flow than\n" +
			"its files have. If that version will not come back, this command makes the\n" +
			"version of the process at --address the newest. The events then go on\n" +
			"without the steps that only their own version had.",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) > 1 {
				return usagef("name one flow, and no step: %s", c.UseLine())
			}
			return a.atLeastFlow(c, args)
		},
		ValidArgsFunction: a.completeSteps,
		RunE: func(c *cobra.Command, args []string) error {
			f, choice, err := a.connectTo(c, args)
			if err != nil {
				return err
			}
			if _, err := one(f, func(d Dispatcher) (any, error) { return nil, d.Release(c.Context(), choice) }); err != nil {
				return err
			}
			name := cmp.Or(choice.Flow, choice.Channel)
			if a.asJSON() {
				return printJSON(a, map[string]string{"released": name})
			}
			a.screen.Printf("%s: its events go on by the version of this process\n", terminal.Text(f.short(name)))
			return nil
		},
	}
}
