package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
	"github.com/sidestep-dev/sidestep/sequence"
)

func (a *app) whyCommand() *cobra.Command {
	var source string
	var data, all bool
	c := &cobra.Command{
		Use:   "why ID",
		Short: "Say what became of an event: completed, waiting, or dead, and why",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usagef("say which event: %s; \"%s\" lists the last ones", c.UseLine(), a.next("events"))
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error {
			f, err := a.connect(c)
			if err != nil {
				return err
			}
			return a.why(c.Context(), f, args[0], source, data, all)
		},
	}
	c.Flags().StringVar(&source, "source", "", "the event's source, if several have its id")
	c.Flags().BoolVar(&data, "data", false, "add what the run and its calls got and gave, if history keeps that")
	c.Flags().BoolVar(&all, "all", false, "show all calls, rounds and inner runs of a long run")
	return c
}

func (a *app) why(ctx context.Context, f *Fleet, id, source string, data, all bool) error {
	choice := f.choice()
	choice.ID, choice.Source = id, source
	seen, err := (&mergedFleet{a, f}).whyWith(ctx, choice, data, all)
	if err != nil {
		return err
	}
	named := func(all []adminapi.Now) []adminapi.Now {
		for i := range all {
			all[i].ID = id
		}
		return all
	}
	first, last := named(seen.Stored), []adminapi.Now(nil)
	if addFailedItems(ctx, f, choice, &seen) {
		first, last = last, first
	}
	if err := a.printNow(first, nil); err != nil {
		return err
	}
	var repeats []*adminapi.Event // the latest first
	for i := range seen.Events {
		e := &seen.Events[i]
		if e.IsRepeat() {
			repeats = append(repeats, e)
			continue
		}
		if e.Inner != nil && !a.asJSON() {
			continue
		}
		if i > 0 && seen.Events[i-1].Run != nil && !a.asJSON() {
			a.screen.Printf("\n")
		}
		if err := a.printNow(named(e.Now), e); err != nil {
			return err
		}
		if (e.Cut && e.Run != nil || e.Folded != nil) && !all && !a.asJSON() {
			a.screen.Printf("\n--all shows every call.\n")
		}
		if data {
			a.printData(e)
		}
		if e.Run == nil {
			continue
		}
		if err := a.printInner(e.Run.Run, seen.Events, data); err != nil {
			return err
		}
	}
	if err := errors.Join(a.printInner("", seen.Events, data), a.printInnerLines(seen.InnerRuns), a.printNow(last, nil)); err != nil {
		return err
	}
	if err := a.printRepeats(id, repeats, len(repeats) == len(seen.Events)+len(seen.Stored)); err != nil {
		return err
	}
	if len(seen.Events)+len(seen.Stored) > 0 {
		a.warn(a.doubtsOf(id, &seen))
		return nil
	}
	var letters []adminapi.DeadLetter
	if !seen.Searched {
		if letters, err = one(f, func(d Dispatcher) ([]adminapi.DeadLetter, error) { return d.DeadLetters(ctx, choice, false) }); err != nil {
			return err
		}
	}
	for i := range letters {
		if err := a.printNow([]adminapi.Now{timeline.OfLetter(&letters[i])}, nil); err != nil {
			return err
		}
	}
	if waits, err := a.whyInJoins(ctx, f, id, seen.Searched); err != nil || waits || len(letters) > 0 {
		return err
	}
	return a.unknown(ctx, f, id, &seen)
}

// printRepeats prints how often an event was posted again. Set "alone" if only the duplicates are still known, and not the original.
func (a *app) printRepeats(id string, repeats []*adminapi.Event, alone bool) error {
	if a.asJSON() {
		for _, e := range repeats {
			if err := printJSON(a, e.Now...); err != nil {
				return err
			}
		}
		return nil
	}
	if len(repeats) == 0 {
		return nil
	}
	text := fmt.Sprintf("%s was posted again %s, last at %s: a repeat begins no run.",
		terminal.Text(id), plural(int64(len(repeats)), "time", "times"), clock(repeats[0].Last()))
	if alone {
		text += " Its first run is over, and no longer remembered."
	} else {
		a.screen.Printf("\n")
	}
	a.screen.Printf("%s\n", a.uncut(text, 0))
	return nil
}

// located returns the recent events and where each is now. If choice.ID is set, located also searches the store.
func (a *app) located(ctx context.Context, f *Fleet, choice adminapi.Choice) (adminapi.Seen, error) {
	asked := time.Now()
	seen, err := a.locatedByHops(ctx, f, choice, asked)
	if err != nil || seen.Searched || choice.ID == "" && len(seen.Events) == 0 {
		return seen, err
	}
	if choice.ID == "" {
		cancelled := adminapi.Choice{Namespace: choice.Namespace, Reason: adminapi.Cancelled, Limit: adminapi.MaxListed}
		runs, _ := a.runs(ctx, f, cancelled, false) // the events are useful even if this fails
		timeline.WithCancelled(&seen, runs, asked)
		return seen, nil
	}
	switch runs, err := a.runs(ctx, f, choice.OfRuns(), false); {
	case err == nil:
		timeline.WithStored(&seen, runs, asked)
	case adminapi.IsMissing(err): // not an error: the dispatcher is too old to search the store
	case len(seen.Events) == 0:
		return seen, err
	default:
		a.notes.Printf("%s: the store cannot be searched, and what it alone knows is missing: %s\n", a.name(), terminal.Text(reason(err)))
	}
	return seen, nil
}

// locatedByHops returns recent events, and works out from their delivery attempts where each is now. A single dispatcher does this itself.
// With several, we must merge their attempts first, because each knows only its own.
func (a *app) locatedByHops(ctx context.Context, f *Fleet, choice adminapi.Choice, asked time.Time) (adminapi.Seen, error) {
	seen, err := a.seen(ctx, f, choice)
	if err != nil || len(seen.Events) == 0 || len(f.Dispatchers) == 1 && (seen.Searched || len(seen.Events[0].Now) > 0) {
		return seen, err
	}
	named := f.choice()
	named.NamesOnly = true
	steps, err := a.steps(ctx, f, named)
	if err != nil {
		return seen, nil // the events are useful even without their positions
	}
	joins := func(c adminapi.WaitChoice) ([]adminapi.Join, error) { return a.joins(ctx, f, c) }
	timeline.Locate(&seen, &timeline.Known{Steps: steps, Now: asked, Joins: joins}, choice, func(c adminapi.Choice) ([]adminapi.DeadLetter, error) {
		return one(f, func(d Dispatcher) ([]adminapi.DeadLetter, error) { return d.DeadLetters(ctx, c, false) })
	}, func(c adminapi.Choice) ([]adminapi.Step, error) { return a.steps(ctx, f, c) })
	return seen, nil
}

// maxWaiting is how many steps with a backlog are listed in the error for an unknown event.
const maxWaiting = 5

// unknown returns an error that lists what may have happened to an event that no dispatcher remembers.
func (a *app) unknown(ctx context.Context, f *Fleet, id string, seen *adminapi.Seen) error {
	if seen.Searched {
		return notFound(f, id, seen)
	}
	steps, err := a.steps(ctx, f, f.choice())
	if err != nil {
		return err
	}
	text := fmt.Sprintf("no event %q was seen since %s%s; no dead letter has that id.", id, clock(seen.Since), inNamespace(f))
	steps = slices.DeleteFunc(steps, func(s adminapi.Step) bool { return s.Lag+s.Later == 0 })
	if len(steps) == 0 {
		return errors.New(text + "\nNo event waits anywhere: it was delivered before that, or never accepted.\n" +
			"Or it was dropped, or has expired.\n" +
			"A sender that got no 2xx has to send again.")
	}
	slices.SortStableFunc(steps, func(x, y adminapi.Step) int { return cmp.Compare(y.Lag+y.Later, x.Lag+x.Later) })
	var waiting []string
	for i := range steps[:min(len(steps), maxWaiting)] {
		s := &steps[i]
		waiting = append(waiting, fmt.Sprintf("%s at %s of %s", plural(s.Lag+s.Later, "event waits", "events wait"), stepName(s), f.short(flowName(s))))
	}
	if more := len(steps) - len(waiting); more > 0 {
		waiting = append(waiting, fmt.Sprintf("others at %d more", more))
	}
	return fmt.Errorf("%s\nIt may be one of those that wait: %s", text, strings.Join(waiting, ", "))
}

// command returns the suggested next command for an event, or "" if there is none.
func (a *app) command(n *adminapi.Now) string {
	where := words(n.Flow, n.Step)
	if n.Step == "" || n.Step == adminapi.RemovedStep { // name only the flow, because commands would not accept this step name
		where = words(n.Flow)
	}
	switch {
	case n.Letter != "" && !n.Covered && !isSource(n.Subscription):
		return a.redriveHint(n.Letter, n.StepRemoved)
	case n.Wait != "":
		return a.next("joins release " + where + " --id " + words(n.Wait))
	case n.Paused:
		return a.next("resume " + where)
	}
	return ""
}

// isSource reports whether a subscription is a source's. Its dead letters are invalid records, which a redrive cannot mend.
func isSource(subscription string) bool {
	return strings.HasSuffix(subscription, sequence.SourceChannel(""))
}

// redriveHint returns the command that sends one dead letter again.
func (a *app) redriveHint(id string, stepRemoved bool) string {
	if stepRemoved {
		return a.next("dead redrive --skip-removed --id " + words(id))
	}
	return a.next("dead redrive --id " + words(id))
}

// headline returns the first line of the "why" output, "ID is STATE ...", with the state coloured.
func (a *app) headline(n *adminapi.Now) string {
	s := a.screen
	state, rest, paint := a.inWords(n)
	line := a.uncut(s.Cut(terminal.Text(cmp.Or(n.Name, n.ID)), s.Width/2)+" is "+state+rest, 0)
	return strings.Replace(line, " "+state, " "+paint(state), 1)
}

// now returns the line "It is STATE ...", which is printed under an event's timeline.
func (a *app) now(n *adminapi.Now) string {
	state, rest, _ := a.inWords(n)
	if n.Because != "" {
		rest += ": " + terminal.Text(n.Because)
	}
	return a.uncut("It is "+state+rest, 2)
}

// inWords describes an event in two parts: its state, such as "a dead letter", and the rest of the sentence. It also returns the function
// that colours the state.
func (a *app) inWords(n *adminapi.Now) (state, rest string, paint func(string) string) {
	s := a.screen
	state, rest = terminal.Text(n.State), ": "+terminal.Text(n.Text)
	paint = s.Bold // default for states added by newer dispatchers
	switch n.State {
	case adminapi.Dead:
		if state, paint = "a dead letter", s.Red; strings.HasPrefix(n.Text, "at ") {
			rest = " " + terminal.Text(n.Text)
		}
	case adminapi.Gone, adminapi.Cancelled, adminapi.Faulted:
		paint = s.Red
	case adminapi.AtStep:
		state, rest, paint = terminal.Text(n.Text), "", s.Blue
	case adminapi.NotKnown:
		state, rest, paint = "unknown", " "+terminal.Text(n.Text), s.Yellow
	case adminapi.Waiting:
		paint = s.Yellow
	case adminapi.Done:
		if state, paint = adminapi.Completed, s.Green; len(n.Caught) > 0 {
			paint = s.Yellow
		}
	}
	return state, rest, paint
}

// uncut wraps text to the terminal's width, for printing at the given column. If the output is not a terminal, the text is unchanged.
func (a *app) uncut(text string, before int) string {
	if !a.screen.Terminal {
		return text
	}
	const narrowest, indent = 16, 8
	if a.screen.Width-before < narrowest && before > narrowest { // long ids leave no room, so the text goes below its row
		return "\n" + strings.Repeat(" ", indent) + a.uncut(text, indent)
	}
	return strings.ReplaceAll(fit(text, a.screen.Width-before), "\n", "\n"+strings.Repeat(" ", before))
}

func (a *app) printNow(all []adminapi.Now, e *adminapi.Event) error {
	cancelled := slices.ContainsFunc(all, func(n adminapi.Now) bool { return n.State == adminapi.Cancelled })
	for i := range all {
		if n := &all[i]; !cancelled || n.Letter == "" { // suggest no redrive for a cancelled run, which cannot be resent
			n.Do = a.command(n)
		}
	}
	if a.asJSON() {
		return printJSON(a, withRun(all, e)...)
	}
	s := a.screen
	field := func(name, value string) {
		if value != "" {
			s.Printf("  %s  %s\n", s.Dim(fmt.Sprintf("%-7s", name)), a.uncut(terminal.Text(value), 11))
		}
	}
	for i := range all {
		n := &all[i]
		s.Printf("%s\n", a.headline(n))
		if e != nil && e.Run != nil && i == 0 {
			field("round", e.Run.Round)
			field("item", e.Run.Item)
		}
		for _, failure := range n.Caught {
			field("caught", failure)
		}
		if n.State != adminapi.AtStep && n.State != adminapi.NotKnown {
			field("since", clock(n.Since)+", "+terminal.Age(time.Since(n.Since))+" ago")
		}
		field("because", n.Because)
		if n.Next != nil && n.State == adminapi.Waiting && n.Next.After(n.Since) && !strings.HasPrefix(n.Text, "due at") {
			next := due(*n.Next, time.Now())
			if n.Step == adminapi.RemovedStep { // drop the word "attempt", because a removed step is not called again
				next = strings.TrimPrefix(next, "attempt ")
			}
			field("next", next)
		}
		if n.Until != nil {
			when := "its timeout ends"
			if n.Wakes {
				when = "it goes on by itself"
			}
			field("until", clock(*n.Until)+", when "+when+", in "+terminal.Age(time.Until(*n.Until)))
		}
		if e != nil && e.Run != nil && i == 0 {
			for _, about := range a.aboutRun(e.Run) {
				field(about[0], about[1])
			}
		}
		field("seen by", strings.Join(n.Seen, ", "))
		field("edit", leftOut(n.LeftOut))
		command := func(name, line string) {
			s.Printf("  %s  %s\n", s.Dim(fmt.Sprintf("%-7s", name)), terminal.Text(line)) // not wrapped, so that it can be copied
		}
		switch {
		case n.Late:
			field("answer", "open the link that "+n.Step+" was given, or post to it")
			command("skip", n.Do)
			command("cancel", a.next("cancel "+words(n.ID)))
		case n.Do != "":
			command("type", n.Do)
		}
	}
	if e != nil {
		s.Printf("\n%s", a.draw(e))
	}
	return nil
}

// leftOut describes the removed steps that an event skipped. It returns "" if there are none.
func leftOut(steps []string) string {
	var all []string
	for _, name := range steps {
		if name != adminapi.RemovedStep {
			name = "the removed step " + name
		}
		all = append(all, name+" was left out")
	}
	return strings.Join(all, "; ")
}

// due describes when the next attempt is due.
func due(next, now time.Time) string {
	switch wait := next.Sub(now); {
	case wait.Abs() < time.Second:
		return "attempt is due now"
	case wait > 0:
		return "attempt at " + timeline.Clock(next, now) + ", in " + terminal.Age(wait)
	}
	return "attempt was due " + terminal.Age(now.Sub(next)) + " ago"
}
