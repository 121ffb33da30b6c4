package command

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"mime"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

func (a *app) deadCommand() *cobra.Command {
	c := group(&cobra.Command{
		Use:   "dead",
		Short: "List, show, send again or drop events that failed for good",
		Long:  "Dead letters stay in the store if their step has no dead letter sink.",
	})
	c.AddCommand(a.deadListCommand(), a.deadShowCommand(), a.redriveCommand(), a.dropCommand())
	return c
}

// letters holds the flags and arguments that select dead letters.
type letters struct {
	adminapi.Choice
}

// command sets up c as a dead letter subcommand: it adds the filter flags and arguments, and runs the callback once connected.
func (l *letters) command(a *app, c *cobra.Command, do func(ctx context.Context, f *Fleet) error) *cobra.Command {
	c.Use += " [FLOW [STEP]]"
	c.Args = cobra.MaximumNArgs(2)
	c.ValidArgsFunction = a.completeSteps
	filters(c, &l.Choice)
	f := c.Flags()
	f.StringVar(&l.ID, "id", "", "only the event with this id")
	f.StringVar(&l.Reason, "reason", "", "only what failed for this reason: "+strings.Join(adminapi.Causes(), ", ")+", or words of it")
	f.IntVar(&l.Limit, "limit", 0, "how many at most, the oldest first")
	_ = c.RegisterFlagCompletionFunc("reason", cobra.FixedCompletions(adminapi.Causes(), cobra.ShellCompDirectiveNoFileComp))
	c.RunE = func(c *cobra.Command, args []string) error {
		fleet, err := a.connect(c)
		if err != nil {
			return err
		}
		l.Namespace = fleet.Namespace
		if err := a.chosen(c.Context(), fleet, args, &l.Choice); err != nil {
			return err
		}
		return do(c.Context(), fleet)
	}
	return c
}

// narrow reports whether any filter other than the namespace is set.
func (l *letters) narrow() bool {
	c := l.Choice
	c.Namespace, c.All, c.NewestDefinition, c.SkipRemoved, c.Renames, c.Limit = "", false, false, false, "", 0
	return c != adminapi.Choice{}
}

// list fetches dead letters page by page, up to the requested limit.
func (l *letters) list(ctx context.Context, f *Fleet) (all []adminapi.DeadLetter, err error) {
	c := l.Choice
	for left := cmp.Or(l.Limit, adminapi.DefaultLimit); ; {
		c.Limit = min(left, adminapi.MaxListed) // always at least 1, because the loop ends when left reaches 0
		some, err := one(f, func(d Dispatcher) ([]adminapi.DeadLetter, error) { return d.DeadLetters(ctx, c, false) })
		all = append(all, some...)
		left -= len(some)
		if err != nil || len(some) < c.Limit || left == 0 {
			return all, err
		}
		if c.After = some[len(some)-1].Cursor; c.After == "" { // older dispatchers do not support paging
			return all, nil
		}
	}
}

func (a *app) deadListCommand() *cobra.Command {
	l := new(letters)
	c := l.command(a, &cobra.Command{Use: "list", Short: "List dead letters, and why each failed"}, func(ctx context.Context, f *Fleet) error {
		all, err := l.list(ctx, f)
		if err != nil {
			return err
		}
		if a.asJSON() {
			return printJSON(a, all...)
		}
		a.printLetters(f, all, l.Limit)
		return nil
	})
	c.Flags().StringVar(&l.After, "after", "", "only those behind the one with this cursor, which -o json shows")
	return c
}

func (a *app) printLetters(f *Fleet, all []adminapi.DeadLetter, limit int) {
	s := a.screen
	if len(all) == 0 {
		s.Printf("There is no dead letter%s.\n", inNamespace(f))
		return
	}
	const age, step, kind = 6, 16, 12
	id := idWidth(all, func(l *adminapi.DeadLetter) string { return cmp.Or(l.RunID, l.ID) })
	before := age + id + step + kind + 8
	s.Printf("%s\n", s.Dim(fmt.Sprintf("%*s  %-*s  %-*s  %-*s  %s", age, "AGE", id, "ID", step, "STEP", kind, "TYPE", "REASON")))
	for i := range all {
		l := &all[i]
		s.Printf("%s\n", strings.TrimRight(fmt.Sprintf("%*s  %s  %s  %s  %s", age, terminal.Age(time.Since(l.Time)),
			s.Pad(terminal.Text(cmp.Or(l.RunID, l.ID)), id), s.Pad(failedAt(l), step),
			s.Pad(terminal.Text(l.Type), kind), s.Red(a.uncut(cause(l), before))), " "))
	}
	if limit == 0 && len(all) == adminapi.DefaultLimit {
		s.Printf("... and perhaps more: --limit %d shows as many as that\n", 10*adminapi.DefaultLimit)
	}
	if slices.ContainsFunc(all, func(l adminapi.DeadLetter) bool { return l.InJoin }) {
		s.Printf("\nSome are of a Parallel's branch. %s\n", inJoinNote)
	}
	s.Printf("\n%s\n", s.Dim("All of one:      "+a.next("dead show ID")+"\nSend them again: "+a.next("dead redrive FLOW")))
}

// inJoinNote explains the limits of a redrive for a dead letter from a Parallel's branch.
const inJoinNote = "The join was told of the failure.\n" +
	"A redrive runs the branch again, but once the join has gone on, the answer is\n" +
	"another dead letter. For a whole result, post the event to the Parallel again,\n" +
	"with a new id."

// letterStep returns the display name of the step that a dead letter failed at.
func letterStep(l *adminapi.DeadLetter) string {
	return cmp.Or(terminal.Text(l.Step), timeline.Place(l.Destination))
}

// failedAt returns the name of the place where a dead letter failed. A Parallel's join stores its dead letters under the first branch, so
// letterStep alone would blame that branch.
func failedAt(l *adminapi.DeadLetter) string {
	if l.Answered && l.Cause == "not-joined" {
		return "the join"
	}
	return letterStep(l)
}

// cause returns a readable reason for a dead letter's failure.
func cause(l *adminapi.DeadLetter) string {
	return terminal.Text(cmp.Or(l.Why, adminapi.Why(l.Status, l.Reason, l.Answer), l.Cause))
}

func (a *app) deadShowCommand() *cobra.Command {
	var source string
	c := &cobra.Command{
		Use:   "show ID",
		Short: "Show all of a dead letter: why it failed, its attributes, its data",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usagef("say which: %s; \"%s\" has their ids", c.UseLine(), a.next("dead list"))
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error {
			f, err := a.connect(c)
			if err != nil {
				return err
			}
			choice := f.choice()
			choice.ID, choice.Source = args[0], source
			all, err := one(f, func(d Dispatcher) ([]adminapi.DeadLetter, error) { return d.DeadLetters(c.Context(), choice, true) })
			if err != nil {
				return err
			}
			if len(all) == 0 {
				return fmt.Errorf("there is no dead letter %q%s; \"%s\" says what became of the event", args[0], inNamespace(f), a.next("why "+words(args[0])))
			}
			if a.asJSON() {
				return printJSON(a, all...)
			}
			for i := range all {
				a.printLetter(f, &all[i])
			}
			return nil
		},
	}
	c.Flags().StringVar(&source, "source", "", "the event's source, if several have its id")
	return c
}

func (a *app) printLetter(f *Fleet, l *adminapi.DeadLetter) {
	s := a.screen
	width := len("subscription")
	for name := range l.Attributes {
		if !reported(name) {
			width = max(width, len(name))
		}
	}
	field := func(name, value string) {
		if value != "" {
			s.Printf("  %s  %s\n", s.Dim(fmt.Sprintf("%-*s", width, name)), value)
		}
	}
	s.Printf("%s\n", s.Bold(terminal.Text(l.ID)))
	if l.RunID != "" {
		field("run", terminal.Text(l.RunID+" from "+l.RunSource))
	}
	field("type", terminal.Text(l.Type))
	field("source", terminal.Text(l.Source))
	field("failed", fmt.Sprintf("%s, after %s", l.Time.Local().Format("2 Jan 2006 15:04:05"), terminal.Count(l.Attempts, "attempt")))
	what := failedAt(l)
	if l.Answered && l.Cause != "not-joined" {
		what += ", whose answer " + timeline.Place(l.Destination) + " did not take"
	}
	field("at", what)
	field("because", cause(l))
	field("answer", terminal.Text(strings.TrimSpace(l.Answer)))
	field("channel", terminal.Text(f.short(l.Channel)))
	field("subscription", terminal.Text(f.short(l.Subscription)))
	for _, name := range slices.Sorted(maps.Keys(l.Attributes)) {
		if !reported(name) {
			field(terminal.Text(name), terminal.Text(l.Attributes[name]))
		}
	}
	field("data", strings.TrimSpace(terminal.Size(l.Bytes)+" "+terminal.Text(l.ContentType)))
	if l.DataError != "" {
		field("", "cannot be read: "+terminal.Text(l.DataError))
	} else if state := l.State; state != nil && state.Error == "" {
		s.Printf("\n%s\n%s\n\n%s\n%s\n", s.Bold("input of "+terminal.Text(cmp.Or(l.Task, "the run"))), terminal.Lines(state.Input), s.Bold("$context"), terminal.Lines(state.Context))
		if state.Cut {
			s.Printf("%s\n", s.Dim("... and more than is shown"))
		}
	} else if isText(l) {
		s.Printf("\n%s\n", terminal.Lines(strings.TrimRight(string(l.Data), "\n")))
		if int64(len(l.Data)) < l.Bytes {
			s.Printf("%s\n", s.Dim(fmt.Sprintf("... and %s more", terminal.Size(l.Bytes-int64(len(l.Data))))))
		}
	}
	if l.InJoin {
		s.Printf("\nIt is of a Parallel's branch. %s\n", inJoinNote)
	}
	if isSource(l.Subscription) {
		s.Printf("\nA redrive cannot help: correct the record, and produce it again.\n")
		return
	}
	s.Printf("\n%s\n", s.Dim("Send it again:  "+a.redriveHint(l.ID, l.StepRemoved)))
	if l.State != nil {
		s.Printf("%s\n", s.Dim("After an edit:  "+a.next("dead redrive --newest --id "+words(l.ID))))
	}
}

// reported reports whether printLetter already shows an attribute in a field of its own.
func reported(name string) bool {
	return name == "id" || name == "type" || name == "source" || strings.HasPrefix(name, "knativeerror")
}

// isText reports whether a person can read the data.
func isText(l *adminapi.DeadLetter) bool {
	kind, _, _ := mime.ParseMediaType(l.ContentType)
	return len(l.Data) > 0 && utf8.Valid(l.Data) && (kind == "" || strings.HasPrefix(kind, "text/") ||
		strings.HasSuffix(kind, "json") || strings.HasSuffix(kind, "xml") || strings.HasSuffix(kind, "yaml"))
}

func (a *app) redriveCommand() *cobra.Command {
	l := new(letters)
	rate := "100"
	c := l.command(a, &cobra.Command{
		Use: "redrive", Short: "Send dead letters again, to the step that failed",
		Long: "Sends dead letters again, to the step that failed. What is not sent when it is\n" +
			"stopped stays where it is; the same command goes on.",
	}, func(ctx context.Context, f *Fleet) error {
		if !l.narrow() && !l.All {
			return usagef("say which: a flow, --id, --reason, --type, --source or --older-than; or --all for all dead letters%s", inNamespace(f))
		}
		perSecond, err := parseRate(rate)
		if err != nil {
			return err
		}
		if l.Renames != "" {
			if !l.NewestDefinition {
				return usagef("--task names a task of the newest definition: add --newest")
			}
			if err := a.notifyMigrated(ctx, f); err != nil {
				return err
			}
		}
		return a.work(ctx, f, l.Choice, "sent again", func(d Dispatcher, c adminapi.Choice, report func(adminapi.Progress)) (adminapi.Progress, error) {
			return d.Redrive(ctx, c, perSecond, report)
		})
	})
	c.Flags().BoolVar(&l.All, "all", false, "all dead letters")
	c.Flags().BoolVar(&l.NewestDefinition, "newest", false, "runs of workflows go on by the newest definition, at the task of the same name")
	c.Flags().BoolVar(&l.SkipRemoved, "skip-removed", false, "events that failed at a step which was removed go on without that step")
	renamesFlag(c, &l.Renames)
	c.Flags().StringVar(&rate, "rate", rate, "how many a second at most, or unlimited")
	return c
}

func parseRate(text string) (float64, error) {
	if text == "unlimited" {
		return adminapi.Unlimited, nil
	}
	var rate float64
	if _, err := fmt.Sscan(text, &rate); err != nil || !(rate > 0) {
		return 0, usagef("--rate is %q: want events a second, such as 50 or 0.5, or unlimited", text)
	}
	return rate, nil
}

func (a *app) dropCommand() *cobra.Command {
	l := new(letters)
	yes := false
	c := l.command(a, &cobra.Command{Use: "drop", Short: "Remove dead letters for ever"}, func(ctx context.Context, f *Fleet) error {
		if !l.narrow() && !l.All {
			return usagef("say which: a flow, --id, --reason, --type, --source or --older-than; or --all for all dead letters%s", inNamespace(f))
		}
		if !yes {
			if err := a.confirm(ctx, f, l); err != nil {
				return err
			}
		}
		return a.work(ctx, f, l.Choice, "dropped", func(d Dispatcher, c adminapi.Choice, report func(adminapi.Progress)) (adminapi.Progress, error) {
			return d.Drop(ctx, c, report)
		})
	})
	c.Flags().BoolVar(&l.All, "all", false, "all dead letters")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return c
}

var errUnconfirmed = errors.New("nothing was dropped")

// confirm asks the user whether the chosen dead letters may be dropped.
func (a *app) confirm(ctx context.Context, f *Fleet, l *letters) error {
	if !isTerminal(a.In) {
		return usagef("dropped is dropped for ever: add --yes if you are sure")
	}
	all, err := l.list(ctx, f)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return errors.New("there is no such dead letter")
	}
	count := plural(int64(len(all)), "dead letter", "dead letters")
	if l.Limit == 0 && len(all) == adminapi.DefaultLimit {
		count = fmt.Sprintf("%d dead letters or more", len(all))
	}
	return a.ask(ctx, fmt.Sprintf("Drop %s for ever?", count), errUnconfirmed)
}

// ask prompts for confirmation. It returns nil if the user answers yes, and otherwise the given error.
func (a *app) ask(ctx context.Context, question string, no error) error {
	a.notes.Printf("%s [y/N] ", question)
	typed := make(chan string, 1)
	go func() { // runs until the process exits if the user never answers
		line, _ := bufio.NewReader(a.In).ReadString('\n')
		typed <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case answer := <-typed:
		if answer == "y" || answer == "yes" {
			return nil
		}
		return no
	case <-ctx.Done():
		a.notes.Printf("\n")
		return ctx.Err()
	}
}

// operation asks a dispatcher to act on the selected events, for example to redrive or drop them.
type operation func(Dispatcher, adminapi.Choice, func(adminapi.Progress)) (adminapi.Progress, error)

// work runs an operation on many events, and prints its progress and result.
func (a *app) work(ctx context.Context, f *Fleet, c adminapi.Choice, done string, do operation) error {
	b := a.notes.Bar()
	all, ended, err := runToEnd(ctx, f, c, do, func(p adminapi.Progress) {
		b.Draw(p.Looked, p.Of, fmt.Sprintf("%d %s", p.Done, done))
	})
	b.End()
	if ctx.Err() != nil {
		a.screen.Printf("Stopped: %s %s. The rest stays as it was; the same command goes on with it.\n", plural(all.Done, "event", "events"), done)
		return err
	}
	if a.asJSON() {
		return cmp.Or(printJSON(a, all), err, notDone(all, done))
	}
	if err != nil && all == (adminapi.Progress{}) {
		return err
	}
	least := ""
	if ended { // a dispatcher that stopped midway may have done more than it reported
		least = "at least "
	}
	a.screen.Printf("%s%s %s\n", least, plural(all.Done, "event", "events"), done)
	if all.Failed > 0 {
		a.screen.Printf("%s as before: %s\n", plural(all.Failed, "stays", "stay"), terminal.Text(all.Why))
	}
	if all.OrderLost {
		a.screen.Printf("Their channels keep the order of each key: these came after later ones of their key.\n")
	}
	return cmp.Or(err, notDone(all, done))
}

// notDone returns an error if the operation failed for any event, so that scripts see a non-zero exit status.
func notDone(p adminapi.Progress, done string) error {
	if p.Failed == 0 {
		return nil
	}
	return fmt.Errorf("%s could not be %s", plural(p.Failed, "event", "events"), done)
}

// runToEnd runs an operation on one dispatcher, and continues on another if that one stops. It gives up after as many tries as there are
// dispatchers, in case the operation is what crashes them.
func runToEnd(ctx context.Context, f *Fleet, c adminapi.Choice, do operation, report func(adminapi.Progress)) (all adminapi.Progress, ended bool, err error) {
	began, limit := time.Now(), c.Limit
	for range f.Dispatchers {
		before := all
		last, err := one(f, func(d Dispatcher) (adminapi.Progress, error) {
			return do(d, c, func(p adminapi.Progress) { report(addProgress(before, p)) })
		})
		all = addProgress(before, last)
		if !errors.Is(err, adminapi.ErrBroken) {
			return all, ended, err
		}
		ended = true
		if limit > 0 {
			if c.Limit = limit - int(all.Done+all.Failed); c.Limit <= 0 {
				return all, ended, nil
			}
		}
		// A redriven event may have failed again by now. Skip the dead letters created since we began, so that it is not sent twice.
		c.OlderThan = max(c.OlderThan, time.Since(began))
	}
	return all, ended, adminapi.ErrBroken
}

// addProgress adds the progress of one dispatcher to the progress of earlier dispatchers.
func addProgress(before, p adminapi.Progress) adminapi.Progress {
	p.Of += before.Looked
	p.Looked += before.Looked
	p.Done += before.Done
	p.Failed += before.Failed
	p.Why = cmp.Or(before.Why, p.Why)
	p.OrderLost = p.OrderLost || before.OrderLost
	return p
}
