package command

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

func (a *app) pauseCommand(pause bool) *cobra.Command {
	verb, short := "resume", "Have a flow or a step go on"
	long := short + " with the events that wait for it."
	if pause {
		verb, short = "pause", "Have the events of a flow or a step wait"
		long = short + ", until it is\n" +
			"resumed. Events are accepted as before; other flows, and the steps before\n" +
			"it, go on."
	}
	return &cobra.Command{
		Use:               verb + " FLOW [STEP]",
		Short:             short,
		Long:              long,
		Args:              a.atLeastFlow,
		ValidArgsFunction: a.completeSteps,
		RunE: func(c *cobra.Command, args []string) error {
			f, choice, err := a.connectTo(c, args)
			if err != nil {
				return err
			}
			steps, err := a.setPaused(c.Context(), f, choice, pause)
			if err != nil {
				return err
			}
			if a.asJSON() {
				return printJSON(a, steps...)
			}
			a.printPaused(f, steps, pause)
			return nil
		},
	}
}

// How long to wait for all dispatchers to see a pause or resume, and how often to poll them.
const (
	pauseTimeout      = 15 * time.Second
	pausePollInterval = 200 * time.Millisecond
)

// setPaused pauses or resumes the chosen steps and returns their new state.
func (a *app) setPaused(ctx context.Context, f *Fleet, choice adminapi.Choice, pause bool) ([]adminapi.Step, error) {
	if f.Pause == nil {
		return one(f, func(d Dispatcher) ([]adminapi.Step, error) {
			if pause {
				return d.Pause(ctx, choice)
			}
			return d.Resume(ctx, choice)
		})
	}
	steps, err := a.steps(ctx, f, choice)
	if err != nil {
		return nil, err
	}
	steps = slices.DeleteFunc(steps, func(s adminapi.Step) bool { return s.Subscription == "" })
	if len(steps) == 0 {
		return nil, errors.New("nobody subscribes to that: there is no step to pause")
	}
	if err := f.Pause(ctx, steps, pause); err != nil {
		return nil, err
	}
	limited, cancel := context.WithTimeout(ctx, pauseTimeout)
	defer cancel()
	for {
		answers, err := each(limited, f, func(Dispatcher, error) {}, func(ctx context.Context, d Dispatcher) ([]adminapi.Step, error) {
			return d.Flows(ctx, choice)
		})
		if err == nil && !slices.ContainsFunc(slices.Concat(answers...), func(s adminapi.Step) bool {
			return s.Subscription != "" && s.Paused != pause
		}) {
			return answers[0], nil
		}
		select {
		case <-limited.Done():
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			return nil, fmt.Errorf("the cluster knows it, but not all dispatchers have heard of it after %v:\n\"%s\" shows when they have",
				pauseTimeout, a.next("flows"))
		case <-time.After(pausePollInterval):
		}
	}
}

func (a *app) atLeastFlow(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return usagef("say which flow: %s; \"%s\" lists them", c.UseLine(), a.next("flows"))
	}
	if err := cobra.MaximumNArgs(2)(c, args); err != nil {
		return usageError{err}
	}
	return nil
}

func (a *app) printPaused(f *Fleet, steps []adminapi.Step, pause bool) {
	for i := range steps {
		s := &steps[i]
		name := terminal.Text(f.short(flowName(s))) + ": " + stepName(s)
		switch {
		case !pause:
			a.screen.Printf("%s goes on\n", name)
		case s.Lag > 0:
			a.screen.Printf("%s is paused; %s\n", name, plural(s.Lag, "event waits", "events wait"))
		default:
			a.screen.Printf("%s is paused\n", name)
		}
	}
	if len(steps) == 0 {
		a.screen.Printf("Nothing there could be changed.\n")
	}
}
