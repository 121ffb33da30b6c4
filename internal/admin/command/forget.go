package command

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

func (a *app) forgetCommand() *cobra.Command {
	var choice adminapi.Choice
	yes := false
	c := &cobra.Command{
		Use:   "forget ID",
		Short: "Erase a finished run, with its data and its kept answer",
		Long: "Erases the finished runs with an id from history, in all flows, with their data\n" +
			"and files, and the answers kept for their callers. It says what else remains.",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) != 1 || args[0] == "" {
				return usagef("say which run: %s; \"%s\" lists them", c.UseLine(), a.next("runs --status all"))
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error {
			if !yes && !isTerminal(a.In) {
				return usagef("an erased run cannot be brought back: add --yes if you are sure")
			}
			f, err := a.connect(c)
			if err != nil {
				return err
			}
			all := &mergedFleet{a, f}
			if choice.ID = args[0]; !yes {
				if err := all.confirmForget(c.Context(), choice); err != nil {
					return err
				}
			}
			erased, err := all.Forget(c.Context(), choice)
			if err != nil {
				return err
			}
			return a.printForgotten(choice.ID, &erased)
		},
	}
	c.Flags().StringVar(&choice.Source, "source", "", "the run's source, if several have its id")
	c.Flags().StringVar(&choice.Flow, "flow", "", "only its runs in this flow, as NAME or NAMESPACE/NAME")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return c
}

func (u *mergedFleet) confirmForget(ctx context.Context, c adminapi.Choice) error {
	runs, err := u.Summaries(ctx, c, adminapi.RunFilter{})
	if err == nil {
		reach, _ := u.Reach(ctx, adminapi.Choice{}) // only needed for a hint, so ignore errors
		err = adminapi.MayForget(c.ID, runs, reach.Damaged)
	}
	if err != nil {
		return err
	}
	if !u.asJSON() {
		u.printSummaries(runs, true)
	}
	return u.ask(ctx, fmt.Sprintf("Erase %s for ever?", terminal.Text(c.ID)), errors.New("nothing was erased"))
}

func (a *app) printForgotten(id string, erased *adminapi.Forgotten) error {
	if a.asJSON() {
		return printJSON(a, erased)
	}
	runs := terminal.Count(len(erased.Runs), "run")
	if erased.Files > 0 {
		runs += ", " + terminal.Count(erased.Files, "file")
	}
	a.screen.Printf("%s is erased: %s and %s. What remains:\n", terminal.Text(id), runs, terminal.Count(erased.Answers, "kept answer"))
	for _, text := range erased.Remains {
		a.screen.Printf("  - %s\n", a.uncut(terminal.Text(text), 4))
	}
	return nil
}

// Forget implements adminapi.Archive.
func (u *mergedFleet) Forget(ctx context.Context, c adminapi.Choice) (adminapi.Forgotten, error) {
	erased, err := anyWithHistory(u.fleet, func(d Dispatcher) (adminapi.Forgotten, error) { return d.Forget(ctx, u.in(c)) })
	if err == nil && len(erased.Runs) > 0 && len(u.fleet.Dispatchers) > 1 {
		r := &erased.Runs[0]
		if u.Forgotten(ctx, adminapi.Choice{Namespace: r.Namespace, ID: r.ID, Source: r.Source}) != nil {
			erased.Remains = append(erased.Remains, "its recent calls, in the memory of a dispatcher that has not answered")
		}
	}
	return erased, err
}

// Forgotten implements adminapi.Archive.
func (u *mergedFleet) Forgotten(ctx context.Context, c adminapi.Choice) (err error) {
	for _, d := range u.fleet.Dispatchers {
		err = errors.Join(err, d.Forgotten(ctx, u.in(c)))
	}
	return err
}
