package command

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/capture"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
	language "github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
)

// workflowRun returns the latest workflow run with the chosen id, or an error if there is none. If one workflow called another,
// it returns the outermost run.
func (a *app) workflowRun(ctx context.Context, f *Fleet, choice adminapi.Choice, flow string) (*adminapi.RecordedRun, error) {
	choice.Flow = flow
	found, err := (&mergedFleet{a, f}).Recorded(ctx, choice, true)
	if err != nil {
		return nil, err
	}
	runs := slices.DeleteFunc(found.Runs, func(r adminapi.RecordedRun) bool { return r.Kind != timeline.WorkflowKind })
	if len(runs) == 0 {
		return nil, fmt.Errorf("history has no such run of a workflow: %s",
			cmp.Or(found.Reach.Off, found.Reach.Away, "it keeps none of this workflow, or the run is too old, or under a second old"))
	}
	run := &runs[0]
	for i := range runs {
		if runs[i].Key.Entry() == run.Key.Entry() && runs[i].Flow != run.Flow {
			run = &runs[i]
		}
	}
	return run, nil
}

// isOfRun decides what to capture when an id matches both a workflow run and an event. It returns true for the run. The run normally wins
// if history has its data. But a dead letter from outside a workflow always wins. Both letter and event may be nil.
func isOfRun(run *adminapi.RecordedRun, letter *adminapi.DeadLetter, event *adminapi.Event) bool {
	if letter != nil {
		return run.HasData && (letter.Channel == run.Namespace+"/"+run.Flow || letter.Type == language.InputType)
	}
	return run.HasData || event == nil || len(event.Hops) == 0 || event.Hops[0].Channel == run.Flow
}

// captureRun writes the run of a workflow as a test.
func (a *app) captureRun(ctx context.Context, run *adminapi.RecordedRun, o *capturing) error {
	c, doubts, err := capture.CaseOf(run)
	if err != nil {
		return fmt.Errorf("%s cannot be captured: %w", run.ID, err)
	}
	name, workflow := cmp.Or(o.file, strings.TrimSuffix(fileName(run.ID), ".yaml")+".test.yaml"), cmp.Or(o.workflow, fileName(run.Flow))
	source, missing := os.Stat(workflow)
	if target, err := os.Stat(name); err == nil && missing == nil && os.SameFile(source, target) {
		return usagef("-o %s would overwrite the workflow: -o names the test, and --workflow the workflow's file", name)
	}
	if missing != nil {
		doubts = append(doubts, "there is no "+workflow+" here: name the workflow's file with --workflow, or in the test's field workflow")
	}
	const holds = "It has the run's data, with xxxxx for what looks like a secret: read it before you commit it."
	comments := []string{holds}
	for _, doubt := range doubts {
		comments = append(comments, "Note: "+terminal.Text(capture.Text(doubt))+".")
	}
	text, err := capture.WriteTest(&testfile.File{Workflow: seenFrom(name, workflow), Name: run.Flow, Cases: []testfile.Case{*c}}, comments...)
	if err != nil {
		return err
	}
	if err := a.writeFile(name, o.file != "", text); err != nil || name == "-" {
		return err
	}
	s := a.screen
	s.Printf("%s has a case for this %s run of %s.\n", s.Bold(terminal.Text(name)), terminal.Text(string(run.Status)), terminal.Text(run.Flow))
	s.Printf("%s\n\n", fit(strings.Join(comments, "\n"), s.Width))
	test := slices.IndexFunc(a.Local, func(l Local) bool { return l.Name == "test" })
	if test >= 0 && missing == nil && a.Local[test].Run(ctx, a.name(), []string{name}) != exitOK {
		why := "the file differs from the one that ran, or the run depended on headers, exact times or an outage."
		if len(doubts) > 0 {
			why = "see the notes above."
		}
		s.Printf("\n%s\n", fit("The case does not pass: "+why, s.Width))
	}
	return nil
}

// seenFrom returns path relative to the directory of file.
func seenFrom(file, path string) string {
	folder, _ := filepath.Abs(filepath.Dir(file))
	whole, _ := filepath.Abs(path)
	relative, _ := filepath.Rel(folder, whole) // on an error, as for a path on another drive, fall back to the absolute path
	return filepath.ToSlash(cmp.Or(relative, whole))
}
