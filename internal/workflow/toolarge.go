package workflow

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
)

// The ways to shrink a part of a run.
const (
	shrinkOutput   = `Shrink data with "output" on the task that makes it`
	shrinkContext  = `Put less into the context with "export"`
	shrinkRequests = "Put less into requests"
	shrinkInput    = "Send a smaller input"
	shrinkRounds   = "Run fewer rounds at once"
)

// minPartSize is the size below which a part of a run is not worth naming.
const minPartSize = MaxData / 16

// tooLarge returns the error for a run whose census has just exceeded MaxData. It names the largest parts, and says how to shrink them.
func (r *Run) tooLarge() *Error {
	const maxParts = 3
	parts := r.parts()
	names := slices.SortedFunc(maps.Keys(parts), func(a, b string) int { return cmp.Or(parts[b].size-parts[a].size, cmp.Compare(a, b)) })
	var largest, remedies []string
	var detail string
	for i, name := range names[:min(len(names), maxParts)] {
		p := parts[name]
		if i > 0 && p.size < minPartSize {
			break
		}
		largest = append(largest, name+" ("+p.String()+")")
		if p.remedy != "" && !slices.Contains(remedies, p.remedy) {
			remedies = append(remedies, p.remedy)
		}
		if p.rounds > 1 && !slices.Contains(remedies, shrinkRounds) {
			remedies = append(remedies, shrinkRounds)
		}
		longer := fmt.Sprintf("the data of the run is larger than %d MiB; the largest parts: %s. %s",
			MaxData>>20, strings.Join(largest, ", "), r.advice(remedies))
		if i > 0 && len(longer) > faults.MaxDetail { // one more part would cut off the advice
			break
		}
		detail = longer
	}
	return LimitError("%s", detail)
}

// advice joins the remedies for a run's largest parts with the remedies for the whole run: a smaller input, and references.
func (r *Run) advice(remedies []string) string {
	all, keeper := slices.Clone(remedies), "the call that fetches it"
	// A large input stays until the run ends, even if the census has counted it for the context, which shares it.
	if input := r.state.Root.Raw; input != nil && input.size >= minPartSize {
		if slices.Contains(remedies, shrinkOutput) {
			keeper = "the document or " + keeper
		} else {
			keeper = "the document"
		}
		all = append(all, shrinkInput)
	}
	return strings.Join(append(all,
		"To pass data on unread, give "+keeper+" metadata: {"+KeepKey+": reference}",
		"Edits to finished calls help only new runs"), ". ")
}

// dataPart is what one place in a run, such as a task's input, added to the last census.
type dataPart struct {
	size   int
	rounds int    // how many rounds of a parallel loop hold data there
	remedy string // empty for the workflow's input, because Run.advice adds that remedy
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
	add := func(name, remedy string, values ...*value) {
		size := 0
		for _, v := range values {
			if v != nil && !seen[v] {
				seen[v], size = true, size+v.censusSize
			}
		}
		if size > 0 {
			parts[name] = dataPart{size: parts[name].size + size, rounds: parts[name].rounds + 1, remedy: remedy}
		}
	}
	var visit func(t *task, f *frame, name string)
	visit = func(t *task, f *frame, name string) {
		add("the input of "+name, shrinkOutput, f.Raw, f.Input)
		add("the list of "+name, shrinkOutput, f.Items)
		add("the request of "+name, shrinkRequests, f.Arguments)
		add("the answer to "+name, shrinkOutput, f.Result)
		finished := []*value{f.Outputs}
		for i, child := range f.Children {
			if tasks := tasksOfChild(t, f, i); child.At < len(tasks) {
				visit(tasks[child.At], child, cmp.Or(tasks[child.At].path, name+"/"+tasks[child.At].name)) // a task in a function has no path
			} else {
				finished = append(finished, child.Raw)
			}
		}
		add("the results of "+name, shrinkOutput, finished...)
	}
	add("the context", shrinkContext, r.state.Context)
	add("the input of the workflow", "", r.state.Root.Raw, r.state.Root.Input)
	visit(r.program.root, r.state.Root, "the workflow")
	return parts
}
