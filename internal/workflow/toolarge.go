package workflow

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// These two parts of a run stay until it ends, so each has a remedy of its own.
const (
	contextPart = "the context"
	inputPart   = "the input of the workflow"
)

// tooLarge returns the error for a run whose census has just exceeded MaxData. It names the largest parts, and says how to shrink the
// first of them.
func (r *Run) tooLarge() *Error {
	const (
		maxParts    = 3
		minPartSize = MaxData / 16
	)
	parts := r.parts()
	names := slices.SortedFunc(maps.Keys(parts), func(a, b string) int { return cmp.Or(parts[b].size-parts[a].size, cmp.Compare(a, b)) })
	var largest []string
	for i, name := range names[:min(len(names), maxParts)] {
		if p := parts[name]; i == 0 || p.size >= minPartSize {
			largest = append(largest, name+" ("+p.String()+")")
		}
	}
	remedy := `Shrink such data with "output" on the task that makes it, or give the call that fetches it metadata: {` + KeepKey + ": reference}"
	switch {
	case names[0] == contextPart:
		remedy = `Put less into the context with "export"`
	case names[0] == inputPart:
		remedy = "Send less, or give the document metadata: {" + KeepKey + ": reference}"
	case parts[names[0]].rounds > 1:
		remedy += ", or run fewer rounds at once"
	}
	return LimitError("the data of the run is larger than %d MiB; the largest parts: %s. %s", MaxData>>20, strings.Join(largest, ", "), remedy)
}

// dataPart is what one place in a run, such as a task's input, added to the last census.
type dataPart struct {
	size   int
	rounds int // how many rounds of a parallel loop hold data there
}

func (p dataPart) String() string {
	text := fmt.Sprintf("%.1f MiB", float64(p.size)/(1<<20))
	if p.rounds > 1 {
		text += fmt.Sprintf(" in %d rounds", p.rounds)
	}
	return text
}

// parts returns the parts of the run's data by their names.
func (r *Run) parts() map[string]dataPart {
	parts, seen := map[string]dataPart{}, map[*value]bool{}
	add := func(name string, values ...*value) {
		size := 0
		for _, v := range values {
			if v != nil && !seen[v] {
				seen[v], size = true, size+v.censusSize
			}
		}
		if size > 0 {
			parts[name] = dataPart{size: parts[name].size + size, rounds: parts[name].rounds + 1}
		}
	}
	var visit func(t *task, f *frame, name string)
	visit = func(t *task, f *frame, name string) {
		add("the input of "+name, f.Raw, f.Input)
		add("the list of "+name, f.Items)
		add("the request of "+name, f.Arguments)
		add("the answer to "+name, f.Result)
		finished := []*value{f.Outputs}
		for i, child := range f.Children {
			if tasks := tasksOfChild(t, f, i); child.At < len(tasks) {
				visit(tasks[child.At], child, cmp.Or(tasks[child.At].path, name+"/"+tasks[child.At].name)) // a task in a function has no path
			} else {
				finished = append(finished, child.Raw)
			}
		}
		add("the results of "+name, finished...)
	}
	add(contextPart, r.state.Context)
	visit(r.program.root, r.state.Root, "the workflow")
	return parts
}
