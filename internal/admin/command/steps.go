package command

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
	"github.com/sidestep-dev/sidestep/sequence"
)

// flowName returns the flow that a step is part of, or else its channel: "namespace/name".
func flowName(s *adminapi.Step) string { return cmp.Or(s.Flow, s.Channel) }

// stepName returns a step's display name.
func stepName(s *adminapi.Step) string {
	switch {
	case s.Name != "":
		return terminal.Text(s.Name)
	case s.Destination != "": // older dispatchers send no Name
		return timeline.Place(s.Destination)
	case s.Reply != "":
		return "straight to " + timeline.Place(s.Reply)
	case s.Subscription != "":
		return timeline.Place(s.Subscription)
	}
	return ""
}

// steps asks all dispatchers for the steps that match a filter, and merges their answers.
func (a *app) steps(ctx context.Context, f *Fleet, choice adminapi.Choice) ([]adminapi.Step, error) {
	answers, err := each(ctx, f, a.skipped, func(ctx context.Context, d Dispatcher) ([]adminapi.Step, error) {
		return d.Flows(ctx, choice)
	})
	if err != nil {
		return nil, err
	}
	all := answers[0]
	at := make(map[[2]string]int, len(all))
	for i := range all {
		at[[2]string{all[i].Channel, all[i].Subscription}] = i
	}
	for _, more := range answers[1:] {
		for _, s := range more {
			i, known := at[[2]string{s.Channel, s.Subscription}]
			if !known { // the first dispatcher lacks this step, because the flow has just changed
				all = append(all, s)
				continue
			}
			all[i].InFlight += s.InFlight
			all[i].Servers = adminapi.AddServers(all[i].Servers, s.Servers)
			all[i].Unanswered, all[i].Unjoined = max(all[i].Unanswered, s.Unanswered), max(all[i].Unjoined, s.Unjoined)
			all[i].Limited = max(all[i].Limited, s.Limited)
			all[i].UnansweredFormer = all[i].UnansweredFormer || s.UnansweredFormer
			all[i].Attempts += s.Attempts
			all[i].Passed += s.Passed
			all[i].Arrived += s.Arrived
			all[i].AttemptSince, all[i].AttemptUntil = earlier(all[i].AttemptSince, s.AttemptSince), earlier(all[i].AttemptUntil, s.AttemptUntil)
			all[i].Oldest = earlier(all[i].Oldest, s.Oldest)
			all[i].Problem = cmp.Or(all[i].Problem, s.Problem)
			all[i].StandIn = cmp.Or(all[i].StandIn, s.StandIn)
			all[i].NotReady, all[i].EditRefused = cmp.Or(all[i].NotReady, s.NotReady), cmp.Or(all[i].EditRefused, s.EditRefused)
			if all[i].Stream == nil || s.Stream != nil && !s.Stream.Ready() {
				all[i].Stream = s.Stream
			}
			all[i].Full = cmp.Or(all[i].Full, s.Full)
			all[i].Circle = cmp.Or(all[i].Circle, s.Circle)
			all[i].RoundTrip = max(all[i].RoundTrip, s.RoundTrip)
		}
	}
	return all, nil
}

// earlier returns the earlier of a and b, ignoring nil. It returns nil if both are nil.
func earlier(a, b *time.Time) *time.Time {
	if a == nil || b != nil && b.Before(*a) {
		return b
	}
	return a
}

// connectTo connects to the dispatchers, and turns the command-line arguments [FLOW [STEP]] into a filter for the admin API.
func (a *app) connectTo(c *cobra.Command, args []string) (*Fleet, adminapi.Choice, error) {
	f, err := a.connect(c)
	if err != nil {
		return nil, adminapi.Choice{}, err
	}
	choice := f.choice()
	err = a.chosen(c.Context(), f, args, &choice)
	return f, choice, err
}

// chosen narrows an admin API filter to the flow and step that the command-line arguments [FLOW [STEP]] name.
func (a *app) chosen(ctx context.Context, f *Fleet, args []string, choice *adminapi.Choice) error {
	if len(args) == 0 {
		return nil
	}
	named := f.choice()
	named.NamesOnly = true // avoids one broker query per step
	all, err := a.steps(ctx, f, named)
	if err != nil {
		return err
	}
	of, err := a.flow(f, all, args[0])
	if err != nil {
		return err
	}
	first := &of[0]
	choice.Flow, choice.Channel = first.Flow, ""
	if first.Flow == "" {
		choice.Channel = first.Channel
	}
	if len(args) == 1 {
		return nil
	}
	s, err := stepNamed(of, args[1])
	if err != nil {
		return fmt.Errorf("%s %w", f.short(flowName(first)), err)
	}
	choice.Channel, choice.Subscription = s.Channel, s.Subscription
	return nil
}

// stepNamed finds the step that a command-line argument refers to. The argument may be the step's name, its number in the flow,
// its subscription, its address, or the end of its address.
func stepNamed(of []adminapi.Step, name string) (*adminapi.Step, error) {
	numbered := func(is func(i int, s *adminapi.Step) bool) (numbers []string, found *adminapi.Step) {
		for i := range of {
			// Prefer a live step to a removed one of the same name. Removed steps are listed last.
			if is(i, &of[i]) && (found == nil || found.Removed || !of[i].Removed) {
				numbers, found = append(numbers, strconv.Itoa(i+1)), &of[i]
			}
		}
		return numbers, found
	}
	for _, is := range []func(i int, s *adminapi.Step) bool{
		func(_ int, s *adminapi.Step) bool { return name == s.Subscription },
		func(_ int, s *adminapi.Step) bool { return name == stepName(s) },
		func(_ int, s *adminapi.Step) bool {
			_, subscription, _ := strings.Cut(s.Subscription, "/")
			return name == subscription
		},
		func(i int, _ *adminapi.Step) bool { return name == strconv.Itoa(i+1) },
		func(_ int, s *adminapi.Step) bool {
			return s.Destination != "" && name != "" && (name == timeline.Place(s.Destination) || name == s.PartName)
		},
		func(_ int, s *adminapi.Step) bool {
			_, address, _ := strings.Cut(s.Destination, "://")
			return name != "" && (name == address || strings.HasSuffix(address, "/"+name))
		},
	} {
		switch numbers, found := numbered(is); len(numbers) {
		case 0:
		case 1:
			return found, nil
		default:
			return nil, fmt.Errorf("has %d steps called %q: want the number of one, %s", len(numbers), name, oneOf(numbers))
		}
	}
	names := make([]string, len(of))
	for i := range of {
		names[i] = stepName(&of[i])
	}
	return nil, fmt.Errorf("has no step %q: want %s, or its number", name, oneOf(names))
}

// flow returns the steps of the named flow.
func (a *app) flow(f *Fleet, all []adminapi.Step, name string) ([]adminapi.Step, error) {
	var found []adminapi.Step
	var names, homes []string
	for i := range all {
		full := flowName(&all[i])
		_, plain, _ := strings.Cut(full, "/")
		if name == full || name == plain {
			found = append(found, all[i])
			homes = append(homes, full)
		}
		names = append(names, f.short(full))
	}
	if homes = slices.Compact(homes); len(homes) > 1 {
		return nil, fmt.Errorf("there are several flows called %s: want %s", name, oneOf(homes))
	}
	if len(found) > 0 {
		return found, nil
	}
	for _, channel := range []string{sequence.SourceChannel(name), sequence.SinkChannel(name)} {
		if slices.ContainsFunc(all, func(s adminapi.Step) bool { return strings.HasSuffix("/"+s.Channel, "/"+channel) }) {
			return a.flow(f, all, channel)
		}
	}
	where := ""
	if f.Namespace != "" {
		where = " in namespace " + f.Namespace
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("there is no flow%s", where)
	}
	return nil, fmt.Errorf("there is no flow %q%s: want %s", name, where, oneOf(names))
}

// maxNames is how many names an error message lists.
const maxNames = 6

// oneOf formats names as "a, b or c".
func oneOf(names []string) string {
	slices.Sort(names)
	names = slices.Compact(names)
	end := ""
	if more := len(names) - maxNames; more > 0 {
		names, end = names[:maxNames], fmt.Sprintf(" or one of %d more", more)
	}
	if n := len(names); end == "" && n > 1 {
		return strings.Join(names[:n-1], ", ") + " or " + names[n-1]
	}
	return strings.Join(names, ", ") + end
}

// completeSteps completes FLOW and STEP for shells.
func (a *app) completeSteps(c *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	const nothing = cobra.ShellCompDirectiveNoFileComp
	if len(args) > 1 {
		return nil, nothing
	}
	f, err := a.connect(c)
	if err != nil {
		return nil, nothing
	}
	choice := f.choice()
	if len(args) == 1 {
		if err := a.chosen(c.Context(), f, args, &choice); err != nil {
			return nil, nothing
		}
	}
	choice.NamesOnly = true
	all, err := a.steps(c.Context(), f, choice)
	if err != nil {
		return nil, nothing
	}
	var names []string
	for i := range all {
		if len(args) == 1 {
			names = append(names, stepName(&all[i]))
		} else {
			names = append(names, f.short(flowName(&all[i])))
		}
	}
	return completions(names), nothing
}

// completions returns the names that need no shell quoting and do not look like flags. Other names could inject commands, because
// Bash inserts the common prefix of several names unquoted and evaluates it at the next Tab.
func completions(names []string) []string {
	names = slices.DeleteFunc(names, func(name string) bool {
		return strings.HasPrefix(name, "-") || words(name) != name
	})
	slices.Sort(names)
	return slices.Compact(names)
}
