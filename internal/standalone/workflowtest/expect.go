package workflowtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"path"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
	"github.com/sidestep-dev/sidestep/internal/ops/testfile"
)

// checkTasks fails for unknown tasks: "times: 0" would hold of any misspelt name.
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
		request.Method, request.Headers = strings.ToUpper(request.Method), lowerKeys(request.Headers)
		w.compare(fmt.Sprintf("%s.requests[%d]", at, i), plain(got[i]), plain(request), named)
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

// plain returns a value as the data of its JSON.
func plain(v any) (data any) {
	d := json.NewDecoder(bytes.NewReader(testfile.JSON(v)))
	d.UseNumber()
	_ = d.Decode(&data) // it was just encoded
	return data
}

// fields says which fields of objects are compared.
type fields bool

const (
	whole fields = true
	named fields = false // those that are expected; null also stands for one that is missing
)

// compare fails the case for each difference.
func (w *world) compare(at string, got, want any, which fields) {
	switch want := want.(type) {
	case map[string]any:
		if got, is := got.(map[string]any); is {
			w.compareObjects(at, got, want, which)
			return
		}
	case []any:
		if got, is := got.([]any); is && len(got) == len(want) {
			for i := range want {
				w.compare(fmt.Sprintf("%s[%d]", at, i), got[i], want[i], which)
			}
			return
		}
	case json.Number:
		if got, is := got.(json.Number); is && sameNumber(got, want) {
			return
		}
	default:
		if got == want {
			return
		}
	}
	a, b := testfile.JSON(got), testfile.JSON(want)
	same := 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	if same > mostShown/2 { // else both might be cut before they differ
		a, b = append([]byte("..."), a[same-20:]...), append([]byte("..."), b[same-20:]...)
	}
	w.fail("%s: got %s, want %s", at, brief(a), brief(b))
}

func (w *world) compareObjects(at string, got, want map[string]any, which fields) {
	for _, key := range slices.Sorted(maps.Keys(merged(got, want))) {
		_, has := got[key]
		switch _, wanted := want[key]; {
		case has && wanted:
			w.compare(at+"."+key, got[key], want[key], which)
		case wanted && (which == whole || want[key] != nil):
			w.fail("%s.%s: is missing, want %s", at, key, brief(testfile.JSON(want[key])))
		case has && which == whole:
			w.fail("%s.%s: got %s, want no such field", at, key, brief(testfile.JSON(got[key])))
		}
	}
}

func sameNumber(a, b json.Number) bool {
	const precision = 512 // bits, for the 128 digits that a run may have
	x, okX := new(big.Float).SetPrec(precision).SetString(string(a))
	y, okY := new(big.Float).SetPrec(precision).SetString(string(b))
	return a == b || okX && okY && x.Cmp(y) == 0
}

const mostShown = 200

func brief(text []byte) string {
	if len(text) > mostShown {
		text = append(text[:mostShown:mostShown], "..."...)
	}
	return strings.ToValidUTF8(string(text), "")
}

func describe(fault *workflow.Error) string {
	parts := []string{fmt.Sprintf("%s %d", path.Base(fault.Type), fault.Status), fault.Title, fault.Detail}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ": ")
}
