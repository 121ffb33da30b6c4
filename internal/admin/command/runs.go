package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

func (a *app) runsCommand() *cobra.Command {
	var choice adminapi.Choice
	var past *historyFlags
	c := &cobra.Command{
		Use:   "runs [FLOW [STEP]]",
		Short: "List the runs that wait and why, or those in history",
		Long: "Lists the unfinished runs by the ids that their senders gave them, step by step,\n" +
			"the oldest first. A run that is in several branches has a line for each.\n\n" +
			"With --status, --since, --until, --ended-since, --ended-until, --caught,\n" +
			"--label, --slower-than or --count it lists the runs in history, finished or\n" +
			"not, the latest start first.",
		Args:              cobra.MaximumNArgs(2),
		ValidArgsFunction: a.completeSteps,
		RunE: func(c *cobra.Command, args []string) error {
			f, err := a.connect(c)
			if err != nil {
				return err
			}
			if choice.Namespace = f.Namespace; past.any() {
				return a.runsInHistory(c.Context(), f, args, choice, past)
			}
			if err := a.chosen(c.Context(), f, args, &choice); err != nil {
				if len(args) > 1 || !a.hasHeldRuns(c.Context(), f, args[0]) {
					return err
				}
				choice.Flow = args[0]
			}
			all, err := a.runPages(c.Context(), f, choice)
			switch {
			case err != nil:
				return err
			case a.asJSON():
				return printJSON(a, all...)
			case len(all) == 0:
				a.screen.Printf("Found no unfinished run%s.\n", inNamespace(f))
				return nil
			}
			a.printRuns(all)
			if choice.Limit == 0 && len(all) == adminapi.DefaultLimit {
				a.screen.Printf("... and perhaps more: --limit %d shows as many as that\n", 10*adminapi.DefaultLimit)
			}
			a.screen.Printf("\n%s\n", a.screen.Dim("All of one: "+a.next("why ID")+"\nEnd one:    "+a.next("cancel ID")))
			return nil
		},
	}
	filters(c, &choice)
	past = addHistoryFlags(c)
	f := c.Flags()
	f.StringVar(&choice.ID, "id", "", "only the run with this id")
	f.StringVar(&choice.Reason, "reason", "", "only runs that wait for this reason: "+strings.Join(adminapi.RunReasons(), ", "))
	f.StringVar(&choice.Task, "task", "", "only runs at this task of a workflow, such as deliver/ship")
	f.IntVar(&choice.Limit, "limit", 0, "how many at most")
	f.StringVar(&choice.After, "after", "", "only those behind the one with this cursor, which -o json shows")
	_ = c.RegisterFlagCompletionFunc("reason", cobra.FixedCompletions(adminapi.RunReasons(), cobra.ShellCompDirectiveNoFileComp))
	return c
}

// hasHeldRuns reports whether the named flow was removed but still has stored runs. Such a flow is not in the list of steps.
func (a *app) hasHeldRuns(ctx context.Context, f *Fleet, flow string) bool {
	held, _ := a.runs(ctx, f, adminapi.Choice{Namespace: f.Namespace, Flow: flow, Reason: adminapi.ForFlow, Limit: 1}, false)
	return len(held) > 0
}

// runPages fetches runs page by page, up to the requested limit.
func (a *app) runPages(ctx context.Context, f *Fleet, c adminapi.Choice) (all []adminapi.Run, _ error) {
	for left := cmp.Or(c.Limit, adminapi.DefaultLimit); ; {
		c.Limit = min(left, adminapi.MaxListed)
		some, err := a.runs(ctx, f, c, false)
		all = append(all, some...)
		if left -= len(some); err != nil || len(some) < c.Limit || left == 0 {
			return all, err
		}
		c.After = some[len(some)-1].Cursor
	}
}

// runs queries one dispatcher for the stored runs, and all dispatchers for the calls in flight.
func (a *app) runs(ctx context.Context, f *Fleet, c adminapi.Choice, data bool) ([]adminapi.Run, error) {
	several, ofCalls := len(f.Dispatchers) > 1, c.Reason == adminapi.ForStep
	if several && ofCalls { // query every dispatcher, because each knows only its own calls in flight
		answers, err := each(ctx, f, a.skipped, func(ctx context.Context, d Dispatcher) ([]adminapi.Run, error) { return d.Runs(ctx, c, data) })
		all := slices.Concat(answers...)
		return all[:min(len(all), cmp.Or(c.Limit, adminapi.DefaultLimit))], err
	}
	all, err := one(f, func(d Dispatcher) ([]adminapi.Run, error) { return d.Runs(ctx, c, data) })
	if err != nil || !several || len(all) == 0 || c.Reason == adminapi.Cancelled {
		return all, err
	}
	adminapi.WithAttempts(all, callsInFlight(ctx, f, c.Namespace)) // otherwise a run with a call in flight would look queued
	return all, nil
}

// callsInFlight returns the in-flight calls of all dispatchers that respond.
func callsInFlight(ctx context.Context, f *Fleet, namespace string) []adminapi.Attempt {
	attempts, _ := each(ctx, f, func(Dispatcher, error) {}, func(ctx context.Context, d Dispatcher) ([]adminapi.Attempt, error) {
		return d.Attempts(ctx, adminapi.Choice{Namespace: namespace, Limit: adminapi.MaxListed})
	})
	return slices.Concat(attempts...)
}

// idWidth returns the width of a list's ID column. It grows with the ids, because users copy them into the next command.
func idWidth[T any](rows []T, id func(*T) string) int {
	width := 18
	for i := range rows {
		width = max(width, terminal.Columns(terminal.Text(id(&rows[i]))))
	}
	return min(width, 64)
}

func (a *app) printRuns(all []adminapi.Run) {
	s, now := a.screen, time.Now()
	const since, step, until = 6, 16, 12
	id := idWidth(all, func(r *adminapi.Run) string { return r.ID })
	before := since + id + step + until + 8
	s.Printf("%s\n", s.Dim(fmt.Sprintf("%*s  %-*s  %-*s  %-*s  %s", since, "SINCE", id, "ID", step, "STEP", until, "UNTIL", "WAITS FOR")))
	for i := range all {
		r, ends := &all[i], "-"
		if r.Until != nil {
			ends = timeline.Clock(*r.Until, now)
		}
		s.Printf("%*s  %s  %s  %-*s  %s\n", since, terminal.Age(now.Sub(r.Since)), s.Pad(terminal.Text(r.ID), id),
			s.Pad(terminal.Text(r.Step), step), until, ends, a.uncut(terminal.Text(waitsFor(r)), before))
	}
}

// waitsFor describes what a run is waiting for. The web page uses the same wording.
func waitsFor(r *adminapi.Run) string {
	text := cmp.Or(map[string]string{
		adminapi.ForTurn: "its turn", adminapi.ForStep: "the call to end", adminapi.ForRetry: "its next attempt", adminapi.ForDelay: "its time",
		adminapi.ForResume: "the step to resume", adminapi.ForAnswer: "a late answer", adminapi.AsDeadLetter: "a redrive",
		adminapi.ForParts: cmp.Or(strings.Join(r.Missing, ", "), "its join"), adminapi.Cancelled: "nothing: cancelled",
		adminapi.ForFlow: "its removed flow to return", adminapi.ForLimit: "a limit",
	}[r.Reason], r.Reason)
	if r.LeavesStepOut() {
		text = "its time to go on without the step"
	}
	if len(r.Tasks) > 0 {
		if r.Reason == adminapi.ForAnswer {
			text = "an answer or an event"
		}
		text += " at " + timeline.TaskNames(r.Tasks...)
	}
	if r.Because != "" {
		text += ": " + r.Because
	}
	return text
}

func (a *app) cancelCommand() *cobra.Command {
	var choice adminapi.Choice
	yes := false
	c := &cobra.Command{
		Use:   "cancel ID",
		Short: "End a run for good, wherever it waits",
		Long: "Ends a run for good, in all branches and inner flows. A call that is under way\n" +
			"ends by itself, and its answer goes nowhere. What steps have done stays done.",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) != 1 || args[0] == "" {
				return usagef("say which run: %s; \"%s\" lists them", c.UseLine(), a.next("runs"))
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error {
			if !yes && !isTerminal(a.In) {
				return usagef("a cancelled run never goes on: add --yes if you are sure")
			}
			f, err := a.connect(c)
			if err != nil {
				return err
			}
			choice.Namespace, choice.ID = f.Namespace, args[0]
			if !yes {
				if err := a.confirmCancel(c.Context(), f, &choice); err != nil {
					return err
				}
			}
			run, err := a.cancel(c.Context(), f, choice)
			return a.printCancelled(c.Context(), f, &run, err)
		},
	}
	c.Flags().StringVar(&choice.Source, "source", "", "the run's source, if several have its id")
	c.Flags().StringVar(&choice.Entry, "entry", "", "the run's entry, if several have its id and source")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return c
}

// confirmCancel shows the run and asks for confirmation. It sets c.Entry, so that a newer run with the same id is not cancelled.
func (a *app) confirmCancel(ctx context.Context, f *Fleet, c *adminapi.Choice) error {
	all, err := a.runs(ctx, f, *c, false)
	if err != nil {
		return err
	}
	open := slices.DeleteFunc(slices.Clone(all), func(r adminapi.Run) bool {
		return slices.ContainsFunc(all, func(other adminapi.Run) bool { return other.Entry == r.Entry && other.Reason == adminapi.Cancelled })
	})
	switch {
	case len(all) == 0:
		return fmt.Errorf("no unfinished run has the id %q%s: it is over, was never accepted, or waits in a removed flow", c.ID, inNamespace(f))
	case len(open) == 0:
		c.Entry = all[len(all)-1].Entry // already cancelled, so skip the prompt; the command will say so
		return nil
	case slices.ContainsFunc(open, func(r adminapi.Run) bool { return r.Entry != open[0].Entry }):
		return a.several(open)
	}
	if c.Entry = open[0].Entry; !a.asJSON() {
		a.printRuns(open)
	}
	return a.ask(ctx, fmt.Sprintf("Cancel %s for good?", terminal.Text(c.ID)), errors.New("nothing was cancelled"))
}

// several returns an error that lists the runs sharing an id, so that the user can pick one.
func (a *app) several(all []adminapi.Run) error {
	text, listed := "several runs have this id, and none was cancelled. Say which:", make(map[string]bool)
	for i := range all {
		if r := &all[i]; !listed[r.Entry] {
			listed[r.Entry] = true
			text += fmt.Sprintf("\nfrom %s, at %s since %s\n  %s", terminal.Text(r.Source), terminal.Text(r.Step), clock(r.Since),
				a.next("cancel "+words(r.ID)+" --entry "+words(r.Entry)))
		}
	}
	return errors.New(text)
}

func (a *app) printCancelled(ctx context.Context, f *Fleet, r *adminapi.Run, err error) error {
	var refused *adminapi.Error
	switch {
	case errors.As(err, &refused) && len(refused.Runs) > 0:
		return a.several(refused.Runs)
	case err != nil:
		return err
	case a.asJSON():
		return printJSON(a, r)
	}
	place := func(step string, tasks ...string) string {
		if len(tasks) == 0 || tasks[0] == "" {
			return terminal.Text(step)
		}
		return timeline.TaskNames(tasks...) + " of " + terminal.Text(step)
	}
	where := "it was stored for " + place(r.Step, r.Tasks...)
	for _, call := range callsInFlight(ctx, f, f.Namespace) {
		if call.Entry == r.Entry {
			where = "its call at " + place(call.Step, call.Task) + " is under way, and may still take effect"
		}
	}
	a.screen.Printf("%s\n", a.uncut(fmt.Sprintf("%s is cancelled since %s; %s", terminal.Text(r.ID), clock(r.Since), where), 0))
	return nil
}

// cancel cancels a run on one dispatcher and notifies the others.
func (a *app) cancel(ctx context.Context, f *Fleet, c adminapi.Choice) (adminapi.Run, error) {
	var by Dispatcher
	run, err := one(f, func(d Dispatcher) (adminapi.Run, error) {
		by = d
		return d.Cancel(ctx, c, false)
	})
	if err != nil {
		return run, err
	}
	unheard := make([]error, len(f.Dispatchers))
	var telling sync.WaitGroup
	for i, d := range f.Dispatchers {
		if d == by {
			continue
		}
		telling.Go(func() {
			if err := d.Cancelled(ctx, adminapi.Choice{Namespace: c.Namespace, Entry: run.Entry}); err != nil {
				unheard[i] = fmt.Errorf("%s: %s", d.Name, reason(err))
			}
		})
	}
	telling.Wait()
	if err := errors.Join(unheard...); err != nil {
		return run, fmt.Errorf("the cancellation is stored, but not all dispatchers have confirmed it. One of this release "+
			"reads it within seconds, or when it starts; the same command asks again.\n%w", err)
	}
	return run, nil
}

// Runs implements adminapi.RunKeeper.
func (u *mergedFleet) Runs(ctx context.Context, c adminapi.Choice, data bool) ([]adminapi.Run, error) {
	return u.runs(ctx, u.fleet, u.in(c), data)
}

// Cancel implements adminapi.RunKeeper.
func (u *mergedFleet) Cancel(ctx context.Context, c adminapi.Choice, _ bool) (adminapi.Run, error) {
	return u.cancel(ctx, u.fleet, u.in(c))
}

// Cancelled implements adminapi.RunKeeper.
func (u *mergedFleet) Cancelled(ctx context.Context, c adminapi.Choice) error {
	_, err := each(ctx, u.fleet, u.skipped, func(ctx context.Context, d Dispatcher) (struct{}, error) {
		return struct{}{}, d.Cancelled(ctx, u.in(c))
	})
	return err
}
