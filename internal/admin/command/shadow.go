package command

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

func (a *app) shadowCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "shadow [FLOW [STEP]]",
		Short: "Compare steps with their shadows: what differs, how long they take",
		Long: "Compares steps with their shadows, which get the same events and whose answers\n" +
			"go nowhere: how many answers differ and where, with an example of each, and how\n" +
			"long both take. The annotation sidestep.dev/shadow of a step's Service names one.",
		Args:              cobra.MaximumNArgs(2),
		ValidArgsFunction: a.completeSteps,
		RunE: func(c *cobra.Command, args []string) error {
			f, choice, err := a.connectTo(c, args)
			if err != nil {
				return err
			}
			all, err := a.shadows(c.Context(), f, choice, true)
			if err != nil {
				return err
			}
			if a.asJSON() {
				return printJSON(a, all...)
			}
			a.printShadows(f, all, len(args) > 0)
			return nil
		},
	}
}

// shadows merges the shadow reports of all dispatchers. If data is set, the reports include differences in event data.
func (a *app) shadows(ctx context.Context, f *Fleet, choice adminapi.Choice, data bool) ([]adminapi.Shadow, error) {
	answers, err := each(ctx, f, a.skipped, func(ctx context.Context, d Dispatcher) ([]adminapi.Shadow, error) {
		return d.Shadows(ctx, choice, data)
	})
	if err != nil {
		return nil, err
	}
	var all []adminapi.Shadow
	at := make(map[[2]string]int) // keyed by step and shadow, because a step's shadow may just have changed
	for _, some := range answers {
		for i := range some {
			name := [2]string{some[i].Subscription, some[i].Shadow}
			if first, known := at[name]; known {
				all[first].Join(&some[i])
				continue
			}
			at[name] = len(all)
			all = append(all, some[i])
		}
	}
	return all, nil
}

func (a *app) printShadows(f *Fleet, all []adminapi.Shadow, chosen bool) {
	if len(all) == 0 {
		where := inNamespace(f)
		if chosen {
			where = " there"
		}
		a.screen.Printf("No step has a shadow%s.\nThe annotation sidestep.dev/shadow of a step's Service gives it one.\n", where)
		return
	}
	for i := range all {
		if i > 0 {
			a.screen.Printf("\n")
		}
		a.printShadow(f, &all[i])
	}
}

func (a *app) printShadow(f *Fleet, one *adminapi.Shadow) {
	s := a.screen
	step := cmp.Or(terminal.Text(one.Name), timeline.Place(one.Destination))
	shadow := cmp.Or(terminal.Text(one.ShadowName), timeline.Place(one.Shadow))
	flow := terminal.Text(f.short(flowName(&adminapi.Step{Flow: one.Flow, Channel: one.Channel})))
	s.Printf("%s\n", s.Cut(fmt.Sprintf("%s: %s beside %s, for %s of the events since %s", flow, shadow, step, percentage(one.Share), clock(one.Since)), s.Width))
	s.Printf("  %s answered by both, %s\n", plural(one.Compared, "event", "events"), a.differently(one))
	if one.Failed > 0 {
		s.Printf("  %s\n", s.Cut(fmt.Sprintf("%d got no answer from the shadow: %s", one.Failed, terminal.Text(one.Problem)), s.Width-2))
	}
	if one.Skipped > 0 {
		s.Printf("  %d skipped, for want of room\n", one.Skipped)
	}
	if one.Compared == 0 {
		return
	}
	const name = 28
	s.Printf("  %s\n", s.Dim(fmt.Sprintf("%s  %8s  %8s", s.Pad("TAKES", name), "P50", "P99")))
	s.Printf("  %s  %8s  %8s\n", s.Pad(step, name), terminal.Brief(one.StepTook.P50), terminal.Brief(one.StepTook.P99))
	s.Printf("  %s  %8s  %8s  %s\n", s.Pad(shadow, name), terminal.Brief(one.ShadowTook.P50), terminal.Brief(one.ShadowTook.P99),
		speed(float64(one.ShadowTook.P50)/float64(one.StepTook.P50)))
	if len(one.Differences) == 0 {
		return
	}
	s.Printf("  %s\n", s.Dim(fmt.Sprintf("%s  %8s  %s", s.Pad("DIFFERS IN", name), "EVENTS", "THE LAST ONE")))
	for _, d := range one.Differences {
		last := fmt.Sprintf("%s: %s %s %s", terminal.Text(d.ID), terminal.Text(d.Step), s.Sign("→", "->"), terminal.Text(d.Shadow))
		s.Printf("  %s  %8s  %s\n", s.Pad(terminal.Text(d.At), name), short(d.Events), s.Cut(last, s.Width-name-14))
	}
}

// differently formats how many of the shadow service's answers differed from the step's.
func (a *app) differently(one *adminapi.Shadow) string {
	if one.Different == 0 {
		return a.screen.Green("none differently")
	}
	return a.screen.Yellow(fmt.Sprintf("%d differently (%s)", one.Different, percentage(float64(one.Different)/float64(one.Compared))))
}

// percentage formats a fraction as "12 %". Below 10 % it keeps one decimal, as in "7.5 %".
func percentage(part float64) string {
	digits := 0
	if part < 0.1 {
		digits = 1
	}
	return strings.TrimSuffix(strconv.FormatFloat(100*part, 'f', digits, 64), ".0") + " %"
}

// speed puts a ratio of durations into words.
func speed(times float64) string {
	switch {
	case times > 2:
		return fmt.Sprintf("%.1f times as long", times)
	case times > 1.1:
		return fmt.Sprintf("%.0f %% slower", 100*(times-1))
	case times < 0.9:
		return fmt.Sprintf("%.0f %% faster", 100*(1-times))
	}
	return "as fast"
}
