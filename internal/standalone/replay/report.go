package replay

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/capture"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

// Values of the field outcome in the JSON report.
const (
	through = "through"
	failed  = "failed"
	held    = "held"
)

// outcome returns the name of the outcome, and the matching error for Run to return.
func (s *result) outcome() (string, error) {
	switch {
	case len(s.dead) > 0:
		return failed, ErrFailed
	case len(s.held) > 0:
		return held, ErrHeld
	}
	return through, nil
}

// report prints the result, and returns ErrFailed or ErrHeld if the event did not complete its flow.
func (r *replay) report(s *result) error {
	name, end := s.outcome()
	if r.JSON {
		return cmp.Or(r.printJSON(s, name), end)
	}
	out := terminal.New(r.Stdout, false)
	d := r.drawer(out)
	for i := range slices.Backward(s.events) { // oldest first
		out.Printf("%s\n", d.Draw(journey(d, &s.events[i])))
	}
	id := out.Cut(terminal.Text(r.captured.Event.Attributes["id"]), out.Width/2)
	for i := range s.dead {
		r.printDead(out, d, id, &s.dead[i])
	}
	if name == held {
		r.printHeld(out, d, id, s.held)
	}
	if name == through {
		out.Printf("%s %s\n", id, out.Green("went through"))
	}
	if s.later > 0 {
		out.Printf("%s to be delivered later, which is not waited for\n", terminal.Count(int(s.later), "event"))
	}
	return end
}

// drawer returns a Drawer that labels steps with their Service names. A nil out selects unstyled text.
func (r *replay) drawer(out *terminal.Screen) *timeline.Drawer {
	d := &timeline.Drawer{Names: r.set.ServiceNames()}
	if out != nil {
		d.Style, d.Width = out.Style, out.Width
	}
	return d
}

func journey(d *timeline.Drawer, e *adminapi.Event) *timeline.Journey {
	h := &e.Hops[0]
	id := d.Cut(terminal.Text(h.ID), 36)
	about := fmt.Sprintf("%s, type %s, from %s", terminal.Size(h.Bytes), terminal.Text(h.Type), terminal.Text(h.Source))
	return &timeline.Journey{Title: id, About: d.Cut(about, d.Width-4-terminal.Columns(id)), Hops: e.Hops}
}

// printDead prints why a step rejected the event, and why the event had failed when it was captured.
func (r *replay) printDead(out *terminal.Screen, d *timeline.Drawer, id string, l *adminapi.DeadLetter) {
	field := func(name, value string) {
		if value = strings.TrimSpace(value); value != "" {
			out.Printf("  %s  %s\n", out.Dim(name), out.Cut(terminal.Text(value), out.Width-10))
		}
	}
	out.Printf("%s %s: %s %s\n", id, out.Red("failed again"), d.Name(l.Destination), why(l.Status, l.Reason))
	field("answer", l.Answer)
	if f := r.captured.Failure; f != nil {
		field("before", fmt.Sprintf("%s %s", d.Name(f.At), why(f.Status, f.Reason)))
		if f.Answer != l.Answer {
			field("      ", f.Answer)
		}
	}
}

func why(status int, reason string) string {
	if status != 0 {
		return fmt.Sprintf("answered %d", status)
	}
	return "gave no answer: " + terminal.Text(reason)
}

// maxMissing limits the report's list of other steps that have no address on this machine.
const maxMissing = 10

// printHeld prints which steps were not called, and what the user can do about each.
func (r *replay) printHeld(out *terminal.Screen, d *timeline.Drawer, id string, at []adminapi.Step) {
	reached := make(map[string]bool)
	printStep := func(address string) {
		out.Printf("  %s\n    %s\n", d.Name(egress.Display(address)), out.Dim(remedy(address)))
	}
	out.Printf("%s %s, as this step has no address on this machine:\n", id, out.Yellow("is held"))
	for i := range at {
		reached[at[i].Subscription] = true
	}
	for _, address := range r.missing(func(subscription string) bool { return reached[subscription] }) {
		printStep(address)
	}
	if others := r.missing(func(subscription string) bool { return !reached[subscription] }); len(others) > 0 {
		out.Printf("It may also come to these, which have none either:\n")
		for _, address := range others[:min(len(others), maxMissing)] {
			printStep(address)
		}
		if more := len(others) - maxMissing; more > 0 {
			out.Printf("  ... and %d more\n", more)
		}
	}
	out.Printf("Do so in %s, or in another file that you add with -f FILE.\n", terminal.Text(r.name))
	if !r.Remote && slices.ContainsFunc(r.missing(func(string) bool { return true }), func(a string) bool { return !capture.Hidden(a) && !isAdmin(a) }) {
		out.Printf("Or have steps called where they were, with --call-remote.\n")
	}
}

func (r *replay) printJSON(s *result, outcome string) error {
	var at []string
	for i := range s.held {
		at = append(at, egress.Display(r.remote[s.held[i].Subscription]))
	}
	out := json.NewEncoder(r.Stdout)
	out.SetEscapeHTML(false)
	return out.Encode(struct {
		ID          string                `json:"id"`
		Outcome     string                `json:"outcome"`
		DeadLetters []adminapi.DeadLetter `json:"deadLetters,omitempty"`
		// HeldAt lists the addresses at which the event stopped, because the replay may not call them.
		HeldAt []string         `json:"heldAt,omitempty"`
		Events []adminapi.Event `json:"events"`
	}{r.captured.Event.Attributes["id"], outcome, s.dead, at, s.events})
}
