package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

// Why looks up an id in history, the store and recent calls, and combines the results.
func (u *mergedFleet) Why(ctx context.Context, c adminapi.Choice, data bool) (adminapi.Seen, error) {
	return u.whyWith(ctx, c, data, false)
}

// whyWith implements Why. If all is set, it returns every call of a long run instead of omitting the middle.
func (u *mergedFleet) whyWith(ctx context.Context, c adminapi.Choice, data, all bool) (adminapi.Seen, error) {
	seen, unsearched := u.located(ctx, u.fleet, u.in(c).OfID())
	recorded, err := u.Recorded(ctx, c, data)
	if unsearched != nil && len(recorded.Runs) == 0 {
		return seen, unsearched
	}
	if u.trouble(unsearched); err != nil {
		recorded.Reach.Away = "history cannot be asked: " + reason(err)
	}
	for i := 0; all && i < len(recorded.Runs); i++ {
		if err := u.readWhole(ctx, c, &recorded.Runs[i], data); err != nil {
			return seen, err
		}
	}
	timeline.WithRecorded(&seen, &recorded)
	timeline.NestInner(&seen, all || u.asJSON())
	return seen, nil
}

// readWhole fetches all history entries of a long run, which a normal query returns without its middle. c must be that query's filter.
func (u *mergedFleet) readWhole(ctx context.Context, c adminapi.Choice, run *adminapi.RecordedRun, data bool) error {
	if run.Whole = true; run.NextEntries != "" {
		run.Entries, run.Omitted = nil, 0
	}
	for run.NextEntries != "" {
		c.After = run.NextEntries
		page, err := u.Recorded(ctx, c, data)
		if err != nil || len(page.Runs) == 0 {
			return fmt.Errorf("the middle of this long run cannot be read: %w", cmp.Or(err, errors.New(page.Reach.Off+page.Reach.Away)))
		}
		next := &page.Runs[0]
		run.Summary, run.Entries, run.NextEntries = next.Summary, append(run.Entries, next.Entries...), next.NextEntries
	}
	run.NumberAttempts()
	return nil
}

// addFailedItems reports whether a run has failed in a round, and takes the round's item from its dead letter if the user may see data.
func addFailedItems(ctx context.Context, f *Fleet, c adminapi.Choice, seen *adminapi.Seen) (failed bool) {
	for i := range seen.Events {
		r := seen.Events[i].Run
		if r == nil || r.Round == "" {
			continue
		}
		failed, c.Namespace, c.Channel, c.Source = true, r.Namespace, r.Namespace+"/"+r.Flow, r.Source
		letters, _ := one(f, func(d Dispatcher) ([]adminapi.DeadLetter, error) { return d.DeadLetters(ctx, c, true) })
		letters = slices.DeleteFunc(letters, func(l adminapi.DeadLetter) bool { return l.Attributes[history.RoundAttribute] != r.Round })
		if len(letters) == 1 { // several would be of different runs with one id
			r.Item = cmp.Or(r.Item, letters[0].Attributes[history.ItemAttribute])
		}
	}
	return failed
}

// printInner prints the inner runs that are not folded, and whose Inner.Of is the given run.
func (a *app) printInner(run string, all []adminapi.Event, data bool) error {
	for i := range all {
		e := &all[i]
		if a.asJSON() || e.Inner == nil || e.Inner.Of != run || e.Inner.Folded {
			continue
		}
		a.screen.Printf("\n")
		if err := a.printNow(e.Now, e); err != nil {
			return err
		}
		if e.Run == nil {
			continue
		}
		if data {
			a.printData(e)
		}
		if err := a.printInner(e.Run.Run, all, data); err != nil {
			return err
		}
	}
	return nil
}

// printInnerLines prints Seen.InnerRuns.
func (a *app) printInnerLines(lines []adminapi.Now) error {
	if a.asJSON() {
		return a.printNow(lines, nil)
	}
	for i, n := range lines {
		if i == 0 {
			a.screen.Printf("\n")
		}
		n.Text = strings.TrimSuffix(n.Text+": "+n.Because, ": ")
		a.screen.Printf("%s\n", a.headline(&n))
		if do := a.command(&n); do != "" {
			a.screen.Printf("  %s  %s\n", a.screen.Dim("type   "), terminal.Text(do))
		}
	}
	return nil
}

// whyLine is one line of the output of "why -o json".
type whyLine struct {
	adminapi.Now
	Run  *adminapi.ToldRun `json:"run,omitempty"`
	Hops []adminapi.Hop    `json:"hops,omitempty"`
}

// withRun builds the output of "why -o json": one line for each place where the event is now. If e was found in run history, the first line
// also has the recorded run and its delivery attempts.
func withRun(positions []adminapi.Now, e *adminapi.Event) []whyLine {
	all := make([]whyLine, len(positions))
	for i := range all {
		if all[i].Now = positions[i]; i == 0 && e != nil && e.Run != nil {
			all[i].Run, all[i].Hops = e.Run, e.Hops
		}
	}
	return all
}

// aboutRun returns the extra label and value pairs to print for a run from history.
func (a *app) aboutRun(r *adminapi.ToldRun) [][2]string {
	text := strings.TrimSpace(a.flowOfRun(&r.Summary) + " " + r.Version)
	if took, known := r.Took(); known {
		text += fmt.Sprintf(", %s after %s", r.Status, terminal.Brief(took))
	}
	failure := ""
	if e := r.Error; e != nil && e.Type != "" {
		if failure = e.Type; e.Status != 0 {
			failure += fmt.Sprintf(", status %d", e.Status)
		}
	}
	return [][2]string{{"error", failure}, {"run of", text}, {"labels", labelsOf(&r.Summary)}}
}

// printData prints the input and output of a run and of each of its calls.
func (a *app) printData(e *adminapi.Event) {
	if a.asJSON() {
		return
	}
	if e.Run == nil || !e.Run.HasData {
		a.screen.Printf("\nHistory has no data of it: a flow keeps that with \"history: {data: true}\".\n")
		return
	}
	a.printDatum("input", e.Run.Input)
	for i := range e.Hops {
		h := &e.Hops[i]
		name := cmp.Or(h.Task, h.Step)
		if h.Attempt > 1 {
			name += fmt.Sprintf(", attempt %d,", h.Attempt)
		}
		a.printDatum(name+" got", h.Input)
		a.printDatum(name+" "+cmp.Or(h.Ending, fmt.Sprint("gave ", h.Status)), h.Output)
	}
	a.printDatum("output", e.Run.Output)
}

func (a *app) printDatum(name string, d *history.Data) {
	if d == nil {
		return
	}
	s, body := a.screen, d.Body
	about := terminal.Size(max(d.Size, int64(len(body))))
	if d.Cut {
		about = "the first " + terminal.Size(int64(len(body))) + " of " + about
		for len(d.Body)-len(body) < utf8.UTFMax-1 && !utf8.Valid(body) { // drop a UTF-8 character that truncation has split
			body = body[:len(body)-1]
		}
	}
	s.Printf("\n  %s  %s\n", s.Bold(terminal.Text(name)), s.Dim(strings.TrimSpace(about+" "+terminal.Text(d.ContentType))))
	if !utf8.Valid(body) {
		s.Printf("    It is no text: -o json has it in base64.\n")
	} else if len(body) > 0 {
		s.Printf("    %s\n", strings.ReplaceAll(terminal.Lines(strings.TrimRight(string(body), "\n")), "\n", "\n    "))
	}
}

// doubtsOf returns warnings that the history of the given runs may be incomplete.
func (a *app) doubtsOf(id string, seen *adminapi.Seen) []string {
	reach := adminapi.Reach{Away: seen.Reach.Away}
	for _, g := range seen.Reach.Gaps {
		if slices.ContainsFunc(seen.Events, func(e adminapi.Event) bool {
			r := e.Run
			return r != nil && (g.Flow == "" || g.Flow == r.Flow) && !g.Until.Before(r.Started) && (r.Ended.IsZero() || r.Status == history.Unknown || !g.From.After(r.Ended))
		}) {
			reach.Gaps = append(reach.Gaps, g)
		}
	}
	all := lacks(&reach, new(adminapi.RunFilter))
	if seen.More {
		all = append(all, "more runs have this id:\n  "+a.next("runs --status all --id "+words(id)))
	}
	return all
}

// notFound returns an error that explains what may have happened to an id found in neither history nor the store.
func notFound(f *Fleet, id string, seen *adminapi.Seen) error {
	text := fmt.Sprintf("no run %q is unfinished%s, and none was seen since %s.\n", id, inNamespace(f), clock(seen.Since))
	r := seen.Reach
	if r.Oldest.IsZero() {
		text += "It ended before that, was dropped, has expired, or was never accepted.\n"
	} else {
		text += "History reaches back to " + clock(r.Oldest) + ", and does not have it.\n" +
			"It is older, was erased, ran in a flow without history, or was never accepted.\n"
	}
	for _, note := range append(lacks(r, new(adminapi.RunFilter)), r.Off) {
		if note != "" {
			text += "Note that " + note + ".\n"
		}
	}
	return errors.New(text + "A sender that got no 2xx has to send again.")
}
