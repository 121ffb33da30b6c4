package command

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/capture"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

// capturing holds the flags of the capture command.
type capturing struct {
	source, step   string
	file, data     string
	flow, workflow string
	noData         bool
}

func (a *app) captureCommand() *cobra.Command {
	var o capturing
	c := &cobra.Command{
		Use:   "capture ID",
		Short: "Write a run as a test, or an event as a file to run it again",
		Long: "Writes the run of a workflow as a case for \"sidestep test\", from its history.\n" +
			"The workflow needs history: {data: true}.\n\n" +
			"For other flows it writes the event with its data, the attempts, and the\n" +
			"YAML of the flow. What looks like a password or a token is left out, but not in\n" +
			"the event's data. \"sidestep standalone --replay FILE\" runs the event again.",
		Args: func(c *cobra.Command, args []string) error {
			switch {
			case len(args) != 1:
				return usagef("say which event: %s; \"%s dead list\" has those that failed", c.UseLine(), a.name())
			case o.noData && o.data != "":
				return usagef("--data and --no-data do not go together")
			case slices.Contains([]string{"json", "yaml", "text"}, o.file): // probably a mistake: in other commands, -o selects a format
				return usagef("-o is the file to write here: want -o %s, or -o - for the standard output", fileName(args[0]))
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error {
			f, err := a.connect(c)
			if err != nil {
				return err
			}
			return a.capture(c.Context(), f, args[0], &o)
		},
	}
	flags := c.Flags()
	flags.StringVarP(&o.file, "output", "o", "", "`file` to write, or - for the standard output (default ID.test.yaml, or ID.yaml)")
	flags.StringVar(&o.data, "data", "", "`file` with the event's data, where it is not known or is to be another")
	flags.BoolVar(&o.noData, "no-data", false, "leave out what is in the event")
	flags.StringVar(&o.source, "source", "", "the event's source, if several have its id")
	flags.StringVar(&o.step, "step", "", "the step that failed, if several did")
	flags.StringVar(&o.flow, "flow", "", "the workflow, if several have a run with the id")
	flags.StringVar(&o.workflow, "workflow", "", "`file` of the workflow, for the test to name (default FLOW.yaml)")
	return c
}

// capture writes the event or workflow run with the given id to a file, and prints a summary of the file.
func (a *app) capture(ctx context.Context, f *Fleet, id string, o *capturing) error {
	choice := f.choice()
	choice.ID, choice.Source = id, o.source
	seen, err := a.seen(ctx, f, choice)
	if err != nil {
		return err
	}
	var event *adminapi.Event
	if i := slices.IndexFunc(seen.Events, func(e adminapi.Event) bool { return !e.IsRepeat() }); i >= 0 {
		event = &seen.Events[i]
	}
	letter, err := a.letterOf(ctx, f, choice, event, o.step)
	if err != nil {
		return err
	}
	waits := false
	if letter == nil {
		letter, err = a.waitingEvent(ctx, f, choice)
		// A failed search is not fatal. With Searched false, the "not found" error below warns that the event may still be waiting.
		waits, seen.Searched = letter != nil, err == nil
	}
	// If the event is the saved state of a workflow run, capture it only as a test case. Its raw data includes the workflow's definition,
	// which may contain passwords.
	onlyAsTest := o.flow+o.workflow != "" || letter != nil && letter.Type == adminapi.StoredRunType
	if o.step+o.data != "" || o.noData {
		if onlyAsTest {
			return usagef("--step, --data and --no-data are not for the run of a workflow, which becomes a test with its own data")
		}
	} else if run, err := a.workflowRun(ctx, f, choice, o.flow); err == nil && (onlyAsTest || isOfRun(run, letter, event)) {
		choice.Flow = o.flow
		if err := (&mergedFleet{a, f}).readWhole(ctx, choice, run, true); err != nil {
			return err
		}
		return a.captureRun(ctx, run, o)
	} else if onlyAsTest {
		return fmt.Errorf("%s cannot be captured: %w", id, err)
	}
	if letter == nil && event == nil {
		// The "not found" error must not claim that history lacks this id, because we searched history only for workflow runs. An empty
		// Reach keeps that claim out of the message.
		seen.Reach = new(adminapi.Reach)
		return a.unknown(ctx, f, id, &seen)
	}
	c := capture.Of(letter, event)
	if waits {
		c.Failure = nil
	}
	if err := a.addData(ctx, f, c, letter, o); err != nil {
		return err
	}
	objects, missing := a.flowOf(ctx, f, letter, event)
	c.Missing = append(c.Missing, missing...)
	return a.writeCapture(c, objects, id, o.file)
}

// letterOf returns the stored dead letter of an event, or nil. It also tries the other ids that steps have given the event.
func (a *app) letterOf(ctx context.Context, f *Fleet, choice adminapi.Choice, event *adminapi.Event, step string) (*adminapi.DeadLetter, error) {
	const maxNames = 20 // each name costs a request
	names := []adminapi.EventName{{choice.Source, choice.ID}}
	if event != nil {
		names = adminapi.NamesIn([]adminapi.Event{*event})
	}
	var all []adminapi.DeadLetter
	for _, name := range names[:min(len(names), maxNames)] {
		choice.Source, choice.ID = name[0], name[1]
		some, err := one(f, func(d Dispatcher) ([]adminapi.DeadLetter, error) { return d.DeadLetters(ctx, choice, false) })
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	var places []string
	for i := range all {
		places = append(places, letterStep(&all[i]))
	}
	if step != "" {
		all = slices.DeleteFunc(all, func(l adminapi.DeadLetter) bool {
			return step != letterStep(&l) && step != timeline.Place(l.Destination) && step != l.Subscription && step != f.short(l.Subscription)
		})
		if len(all) == 0 && len(places) > 0 {
			return nil, fmt.Errorf("the event did not fail at %q: want %s", step, oneOf(places))
		}
	}
	if len(all) == 0 {
		return nil, nil
	}
	last := slices.MaxFunc(all, func(x, y adminapi.DeadLetter) int { return x.Time.Compare(y.Time) })
	if places = slices.Compact(slices.Sorted(slices.Values(places))); step == "" && len(places) > 1 {
		a.notes.Printf("It failed at %s. This is about %s; --step chooses another.\n", strings.Join(places, " and "), letterStep(&last))
	}
	return a.fetchLetter(ctx, f, &last, adminapi.MaxDataBytes)
}

// waitingEvent returns the stored event of an unfinished run, with all its data, or nil if there is none. The result has the type
// DeadLetter, so that the same code can capture waiting events and dead letters.
func (a *app) waitingEvent(ctx context.Context, f *Fleet, choice adminapi.Choice) (*adminapi.DeadLetter, error) {
	choice.Limit, choice.DataBytes = 1, min(capture.MaxDataBytes, adminapi.MaxWholeData)
	runs, err := one(f, func(d Dispatcher) ([]adminapi.Run, error) { return d.Runs(ctx, choice, true) })
	if err != nil || len(runs) == 0 || runs[0].Event == nil {
		return nil, err
	}
	r, e := &runs[0], runs[0].Event
	l := &adminapi.DeadLetter{Attributes: e.Attributes, ContentType: e.ContentType, Bytes: e.Bytes, Data: e.Data, DataError: e.DataError}
	l.Channel, l.Subscription, l.ID, l.Source, l.Type = r.Channel, r.Subscription, e.ID, e.Source, e.Type
	// An event that waits in a Parallel's join is a step's output. In a Trigger's join, which is named like its subscription, the event is
	// still the step's input.
	l.Answered = r.Reason == adminapi.ForParts && !strings.HasSuffix(r.Subscription, "/"+r.Join)
	return l, nil
}

// fetchLetter refetches a dead letter with its attributes and up to limit bytes of data.
func (a *app) fetchLetter(ctx context.Context, f *Fleet, l *adminapi.DeadLetter, limit int) (*adminapi.DeadLetter, error) {
	choice := adminapi.Choice{Channel: l.Channel, Subscription: l.Subscription, ID: l.ID, Source: l.Source, Limit: 1}
	if limit > adminapi.MaxDataBytes { // set DataBytes only when needed: older dispatchers reject it
		choice.DataBytes = limit
	}
	all, err := one(f, func(d Dispatcher) ([]adminapi.DeadLetter, error) { return d.DeadLetters(ctx, choice, true) })
	if err == nil && len(all) == 0 {
		err = errors.New("the dead letter has just been sent again, or dropped: try again")
	}
	if err != nil {
		return nil, err
	}
	return &all[0], nil
}

// addData adds the event's data to the capture, or records why the data is missing.
func (a *app) addData(ctx context.Context, f *Fleet, c *capture.Capture, l *adminapi.DeadLetter, o *capturing) error {
	switch {
	case o.data != "":
		data, err := readData(a.In, o.data)
		if err != nil {
			return usagef("--data: %w", err)
		}
		if kind := contentType(o.data, data); c.Event.Attributes["datacontenttype"] == "" && kind != "" {
			c.Event.Attributes["datacontenttype"] = kind
		}
		c.SetData(data)
		return nil
	case c.Event.Bytes == 0:
		return nil
	case o.noData:
		c.Missing = append(c.Missing, "the event's data: it was not wanted")
		return nil
	case l == nil:
		c.Missing = append(c.Missing, "the event's data: dispatchers have it only of dead letters and events that wait")
		return nil
	case l.Bytes > capture.MaxDataBytes:
		return fmt.Errorf("the event has %s of data, and a file takes %s: --no-data leaves it out, and --data FILE puts other data in its place",
			terminal.Size(l.Bytes), terminal.Size(capture.MaxDataBytes))
	}
	if l.DataError == "" && int64(len(l.Data)) < l.Bytes {
		var err error
		if l, err = a.fetchLetter(ctx, f, l, int(l.Bytes)); err != nil {
			return err
		}
	}
	if l.DataError != "" || int64(len(l.Data)) < l.Bytes {
		c.Missing = append(c.Missing, "the event's data: it cannot be read: "+cmp.Or(l.DataError, "it ends too early"))
		return nil
	}
	c.SetData(l.Data)
	return nil
}

// readData reads a file, or for "-" the standard input.
func readData(in io.Reader, path string) ([]byte, error) {
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer f.Close() // read-only, so the error does not matter
		in = f
	}
	data, err := io.ReadAll(io.LimitReader(in, capture.MaxDataBytes+1))
	if err == nil && len(data) > capture.MaxDataBytes {
		err = fmt.Errorf("%s has more than %s", path, terminal.Size(capture.MaxDataBytes))
	}
	return data, err
}

// contentType guesses the content type of a file's data, or returns "".
func contentType(path string, data []byte) string {
	if kind := mime.TypeByExtension(filepath.Ext(path)); kind != "" {
		return kind
	}
	if json.Valid(data) {
		return "application/json"
	}
	return ""
}

// flowOf returns the objects of the flows that the event was in, and a list of the unavailable objects.
func (a *app) flowOf(ctx context.Context, f *Fleet, l *adminapi.DeadLetter, event *adminapi.Event) (objects []map[string]any, missing []string) {
	var channels []string
	if l != nil {
		channels = append(channels, l.Channel)
	}
	if event != nil {
		for i := range event.Hops {
			channels = append(channels, event.Hops[i].Namespace+"/"+event.Hops[i].Channel)
		}
	}
	slices.Sort(channels)
	from := f.Objects
	if from == nil {
		all, err := one(f, func(d Dispatcher) ([]map[string]any, error) { return d.Client.Objects(ctx) })
		if err != nil {
			return nil, []string{"the flow: " + capture.Text(err.Error())}
		}
		from = capture.Among(all)
	}
	return capture.Flow(ctx, from, slices.Compact(channels))
}

// writeCapture writes c and the flow's objects to a file, and prints what the file contains and lacks.
func (a *app) writeCapture(c *capture.Capture, objects []map[string]any, id, path string) error {
	name := cmp.Or(path, fileName(id))
	replay := "dispatcher standalone --replay " + words(name)
	holds := "It has the event's "
	if c.Event.Text != nil || c.Event.Base64 != nil {
		holds += "data as it was, its "
	}
	holds += "attributes and what steps answered: look at them before you pass the file on."
	text, err := capture.Write(c, objects, "An event, and the flow that it went through. To run it again on this machine:", "  "+replay,
		"What looks like a password, a key or a token in addresses, texts and attributes is xxxxx.", holds)
	if err != nil {
		return err
	}
	if err := a.writeFile(name, path != "", text); err != nil || name == "-" {
		return err
	}
	s := a.screen
	s.Printf("%s has the event, %s and %s.\n", s.Bold(terminal.Text(name)),
		terminal.Count(len(c.Attempts), "attempt"), terminal.Count(len(objects), "object"))
	s.Printf("%s\n", fit(holds, s.Width))
	for _, what := range c.Missing {
		s.Printf("%s\n", strings.Replace(fit("  missing  "+terminal.Text(what), s.Width), "missing", s.Yellow("missing"), 1))
	}
	if _, err := c.Event.Data(); errors.Is(err, capture.ErrNoData) {
		s.Printf("To run it again it needs the data: add --data FILE, or write it into %s.\n", terminal.Text(name))
	}
	s.Printf("\n%s\n", s.Dim("Run it on this machine: "+terminal.Text(replay)))
	return nil
}

// writeFile writes text to a file that only its owner can read. The name "-" means stdout.
func (a *app) writeFile(name string, replace bool, text []byte) error {
	if name == "-" {
		_, err := a.Stdout.Write(text)
		return err
	}
	flags := os.O_WRONLY | os.O_CREATE | os.O_TRUNC
	if !replace {
		flags |= os.O_EXCL // do not overwrite an existing file, which the user may have edited
	}
	to, err := os.OpenFile(name, flags, 0o600)
	if errors.Is(err, fs.ErrExist) && !replace {
		return fmt.Errorf("%s is there already: -o FILE writes to another one, or over it", name)
	}
	if err != nil {
		return err
	}
	_, err = to.Write(text)
	return errors.Join(err, to.Close())
}

// fileName turns an event's id into a file name that is valid on every operating system.
func fileName(id string) string {
	const longest = 100
	name := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("._-", r) {
			return r
		}
		return '-'
	}, id)
	name = strings.Trim(name[:min(len(name), longest)], ".-")
	return cmp.Or(name, "event") + ".yaml"
}
