package workflowtest

import (
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
)

// checkTasks fails the case if it names an unknown task. Otherwise "times: 0" would pass for any misspelt name.
func (w *world) checkTasks() {
	known := w.suite.tested.tasks.calling()
	check := func(field string, tasks []string) {
		for _, task := range tasks {
			if w.suite.calls(w.suite.tested, task) {
				continue
			}
			hint := testfile.Hint(task, known)
			if i := slices.IndexFunc(known, func(other string) bool { return path.Base(other) == path.Base(task) }); i >= 0 {
				hint = "; did you mean " + known[i] + "?"
			}
			w.fail("%s: the workflow has no task %s that makes calls%s", field, task, hint)
		}
	}
	check("calls", slices.Sorted(maps.Keys(w.Calls)))
	check("expect.calls", slices.Sorted(maps.Keys(w.Expect.Calls)))
}

func (w *world) check(r *run) {
	w.checkEnd(r)
	for _, task := range slices.Sorted(maps.Keys(w.Expect.Calls)) {
		w.checkCalls("calls."+task, w.Expect.Calls[task], w.requests[task])
	}
	if w.Expect.Events != nil {
		w.checkEvents()
	}
	took := w.elapsed()
	if !r.ended.IsZero() {
		took = testfile.Duration(r.ended.Sub(w.Start))
	}
	switch want := w.Expect.Took; {
	case want == nil:
	case want.Min != nil && want.Min == want.Max && took != *want.Min:
		w.fail("took: got %v, want %v", took, want.Min)
	case want.Min != nil && took < *want.Min:
		w.fail("took: got %v, want at least %v", took, want.Min)
	case want.Max != nil && took > *want.Max:
		w.fail("took: got %v, want at most %v", took, want.Max)
	}
}

func (w *world) checkEnd(r *run) {
	want, fault, at := w.Expect, r.step.Fault, strings.Join(r.step.Tasks, " and ")
	expected := "to complete"
	if want.Error != nil {
		expected = "to fail"
	} else if want.Waiting != nil {
		expected = "to wait"
	}
	switch {
	case r.ended.IsZero() && want.Waiting != nil && len(want.Waiting) == 0:
	case r.ended.IsZero() && want.Waiting != nil:
		w.compare("waiting", plain(slices.Sorted(slices.Values(r.step.Tasks))), plain(slices.Sorted(slices.Values(want.Waiting))), whole)
	case r.ended.IsZero():
		w.fail("the run was %s, but still waits at %s", expected, at)
	case fault != nil && want.Error != nil:
		got := testfile.Error{Type: fault.Type, Status: fault.Status, Title: fault.Title, Detail: fault.Detail, Task: at}
		if want.Error.Type == path.Base(got.Type) {
			got.Type = want.Error.Type
		}
		w.compare("error", plain(got), plain(want.Error), named)
	case fault != nil && r.ended.Sub(w.Start) >= workflow.MaxLife:
		w.fail("the run was %s, but nothing ends its wait at %s: give it events, or a later answer", expected, at)
	case fault != nil:
		w.fail("the run was %s, but has failed with %s", expected, describe(fault))
	case want.Error != nil || want.Waiting != nil:
		w.fail("the run was %s, but has completed with %s", expected, brief(r.step.Output))
	case want.Output != nil:
		w.compare("output", plain(json.RawMessage(r.step.Output)), plain(want.Output), whole)
	case want.OutputHas != nil:
		w.compare("output", plain(json.RawMessage(r.step.Output)), plain(want.OutputHas), named)
	}
}

func (w *world) checkCalls(at string, want testfile.Calls, got []testfile.Request) {
	if want.Requests != nil {
		want.Times = new(len(want.Requests))
	} else if want.Request != nil {
		want.Requests = slices.Repeat([]testfile.Request{*want.Request}, len(got))
	}
	if want.Times == nil && len(got) == 0 {
		w.fail("%s: got no call, want one or more", at)
	} else if want.Times != nil && len(got) != *want.Times {
		w.fail("%s.times: got %d, want %d", at, len(got), *want.Times)
	}
	for i, request := range want.Requests[:min(len(want.Requests), len(got))] {
		w.compareRequests(fmt.Sprintf("%s.requests[%d]", at, i), got[i], request)
	}
}

func (w *world) checkEvents() {
	if len(w.emitted) != len(w.Expect.Events) {
		w.fail("events: got %d, want %d", len(w.emitted), len(w.Expect.Events))
		return
	}
	for i, want := range w.Expect.Events {
		w.compare(fmt.Sprintf("events[%d]", i), plain(w.emitted[i]), plain(want), named)
	}
}

func describe(fault *workflow.Error) string {
	parts := []string{fmt.Sprintf("%s %d", path.Base(fault.Type), fault.Status), fault.Title, fault.Detail}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ": ")
}
