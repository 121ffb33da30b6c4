package command

import (
	"cmp"
	"context"
	"errors"
	"path"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

// listedWaits is the default for --limit: how many waiting keys are listed per join.
const listedWaits = 10

// notLed tells the user why a join's waiting events cannot be listed. One dispatcher runs each join, and only it can list them.
const notLed = "its step is paused, or another dispatcher leads it"

func (a *app) joinsCommand() *cobra.Command {
	c := group(&cobra.Command{Use: "joins", Short: "List or end the waits of parts for each other"})
	c.AddCommand(a.joinsListCommand(), a.endWaitsCommand(false), a.endWaitsCommand(true))
	return c
}

// waitsCommand sets up c as a "joins" subcommand: it adds the filter flags and arguments, and runs the callback once connected.
func (a *app) waitsCommand(c *cobra.Command, choice *adminapi.WaitChoice, do func(context.Context, *Fleet) error) *cobra.Command {
	c.Use += " [FLOW [TRIGGER]]"
	c.Args, c.ValidArgsFunction = cobra.MaximumNArgs(2), a.completeSteps
	c.Flags().StringVar(&choice.ID, "id", "", "only the wait with this key, or with an event of this id")
	c.Flags().Func("older-than", "only waits that began at least this `duration` ago: 30m, 12h, 7d", func(s string) (err error) {
		choice.OlderThan, err = notation.ParseDuration(s)
		return err
	})
	c.RunE = func(c *cobra.Command, args []string) error {
		f, err := a.connect(c)
		if err != nil {
			return err
		}
		choice.Namespace = f.Namespace
		if err := a.chosen(c.Context(), f, args, &choice.Choice); err != nil {
			return err
		}
		return do(c.Context(), f)
	}
	return c
}

func (a *app) joinsListCommand() *cobra.Command {
	var choice adminapi.WaitChoice
	c := a.waitsCommand(&cobra.Command{Use: "list", Short: "List what has come, what is missing, and until when"}, &choice, func(ctx context.Context, f *Fleet) error {
		all, err := a.joins(ctx, f, choice)
		switch {
		case err != nil:
			return err
		case a.asJSON():
			return printJSON(a, all...)
		case len(all) == 0:
			a.screen.Printf("There is no join%s.\n", inNamespace(f))
		}
		for i := range all {
			a.printJoin(&all[i])
		}
		return nil
	})
	c.Flags().IntVar(&choice.Limit, "limit", listedWaits, "how many of each join at most, the oldest first")
	return c
}

func (a *app) printJoin(j *adminapi.Join) {
	s, name, what := a.screen, j.Name, "has waits from before an edit"
	if flow, _ := adminapi.FlowOfStep(j.Channel, ""); flow != "" && j.AnswersWithin == 0 && j.Within == 0 && !j.Workflow {
		name = path.Base(flow) // show the flow's name, not the step's: these events are left over from a removed join
	}
	if j.Workflow {
		what = "is a workflow"
	}
	if j.AnswersWithin > 0 {
		if what = "answers within " + terminal.Age(j.AnswersWithin); j.Flow != "" && j.Within == 0 {
			what = "in " + path.Base(j.Flow) + " " + what
		}
	}
	if j.Within > 0 {
		what = "joins " + strings.Join(j.Parts, ", ")
		if j.By != "" {
			what += " by " + j.By
		}
		what += " within " + terminal.Age(j.Within)
	}
	waiting := plural(int64(j.Keys), "key waits", "keys wait")
	if j.Unknown {
		waiting = "its waits are not known here: " + notLed
	}
	s.Printf("%s\n", a.uncut(terminal.Text(name+" "+what+"; "+waiting), 0))
	for i := range j.Waits {
		w := &j.Waits[i]
		come, missing := w.Names()
		id := cmp.Or(w.RunID, w.ID)
		line := id + "  has " + come + ", waits for " + missing
		if w.Late != "" {
			line = id + "  waits for the answer of " + w.Late
		}
		s.Printf("  %s\n", a.uncut(terminal.Text(line+" until "+timeline.Clock(w.Until, time.Now())), 4))
	}
}

func (a *app) endWaitsCommand(drop bool) *cobra.Command {
	c, done := &cobra.Command{Use: "release", Short: "Have the parts that have come go on without the rest"}, "released"
	if drop {
		c, done = &cobra.Command{Use: "drop", Short: "Delete the parts that have come"}, "dropped"
	}
	var choice adminapi.WaitChoice
	a.waitsCommand(c, &choice, func(ctx context.Context, f *Fleet) error {
		if choice.ID == "" && choice.OlderThan == 0 && !choice.All {
			return usagef("say which waits: --id, --older-than, or --all; \"%s\" shows them", a.next("joins list"))
		}
		n, err := a.endWaits(ctx, f, choice, drop)
		switch {
		case err != nil:
			return err
		case a.asJSON():
			return printJSON(a, adminapi.Ended{Waits: n})
		case n == 0:
			return a.noSuchWait(ctx, f, choice)
		}
		a.screen.Printf("%s %s\n", plural(int64(n), "wait is", "waits are"), done)
		return nil
	})
	c.Flags().BoolVar(&choice.All, "all", false, "all waits of the flow, or of all flows")
	return c
}

// noSuchWait returns the error for a "joins release" or "joins drop" that matched nothing.
func (a *app) noSuchWait(ctx context.Context, f *Fleet, c adminapi.WaitChoice) error {
	all, _ := a.joins(ctx, f, c) // only needed for a hint, so ignore errors
	for i := range all {
		if all[i].Unknown {
			return errors.New("no such wait was found, but the waits of " + all[i].Name + " are not known here: " + notLed +
				". Resume the step, or give each dispatcher's --address in turn")
		}
	}
	return errors.New("no such wait was found; \"" + a.next("joins list") + "\" shows those that there are. A workflow's listen is released only by --id")
}

// joins lists the chosen joins. It queries all dispatchers, because only a join's leader knows what is waiting in it.
func (a *app) joins(ctx context.Context, f *Fleet, c adminapi.WaitChoice) ([]adminapi.Join, error) {
	answers, err := each(ctx, f, a.skipped, func(ctx context.Context, d Dispatcher) ([]adminapi.Join, error) {
		all, err := d.Joins(ctx, c)
		if adminapi.IsMissing(err) {
			return nil, nil // the dispatcher's release predates joins
		}
		return all, err
	})
	return adminapi.MergeJoins(answers...), err
}

func (a *app) endWaits(ctx context.Context, f *Fleet, c adminapi.WaitChoice, drop bool) (ended int, err error) {
	answers, err := each(ctx, f, a.skipped, func(ctx context.Context, d Dispatcher) (int, error) { return d.EndWaits(ctx, c, drop) })
	for _, n := range answers {
		ended += n
	}
	return ended, err
}

// whyInJoins prints the joins in which id is waiting, and reports whether it found any. A join groups events by their id or by another
// attribute, so id may be either value. Set searched if the stored events were already searched for id: joins by id are then skipped.
func (a *app) whyInJoins(ctx context.Context, f *Fleet, id string, searched bool) (bool, error) {
	choice := adminapi.WaitChoice{Choice: f.choice()}
	choice.Limit = 1
	hosts, err := a.joins(ctx, f, choice)
	var joins []adminapi.Join
	for i := 0; i < len(hosts) && err == nil; i++ {
		if hosts[i].Keys > 0 && (hosts[i].By != "" || !searched) {
			var found []adminapi.Join
			choice.ID, choice.Limit, choice.Subscription = id, 0, hosts[i].Subscription
			found, err = a.joins(ctx, f, choice)
			joins = append(joins, found...)
		}
	}
	var all []adminapi.Now
	for i := range joins {
		for k := range joins[i].Waits {
			n := timeline.OfWait(&joins[i], &joins[i].Waits[k])
			n.ID = id
			all = append(all, n)
		}
	}
	if err != nil || len(all) == 0 {
		return false, err
	}
	return true, a.printNow(all, nil)
}

// Joins implements adminapi.Joiner.
func (u *mergedFleet) Joins(ctx context.Context, c adminapi.WaitChoice) ([]adminapi.Join, error) {
	c.Choice = u.in(c.Choice)
	return u.joins(ctx, u.fleet, c)
}

// EndWaits implements adminapi.Joiner.
func (u *mergedFleet) EndWaits(ctx context.Context, c adminapi.WaitChoice, drop bool) (int, error) {
	c.Choice = u.in(c.Choice)
	return u.endWaits(ctx, u.fleet, c, drop)
}
