package workflow

import (
	"bytes"
	"strings"
)

// Inspected is the data of a run as its author knows it, in JSON.
type Inspected struct {
	// Input is what a task has got, and Context is $context.
	Input, Context []byte
	// Cut: one of them is not whole.
	Cut bool
}

// Inspect returns the run's data at the task with a path, or at the nearest one around it. Each part is cut at most bytes.
func (r *Run) Inspect(path string, most int) (out Inspected) {
	text := func(v *value) []byte {
		if v.size > MaxData { // shared parts may be huge once they are written out
			out.Cut = true
			return nil
		}
		whole := encode(v.data)
		out.Cut = out.Cut || len(whole) > most
		return bytes.Clone(whole[:min(len(whole), most)])
	}
	input, context := text(frameAt(r.program.root, r.state.Root, path).Raw), text(r.state.Context)
	out.Input, out.Context = input, context
	return out
}

// frameAt returns the innermost frame on the way from a task and its frame to a path. Of the rounds of a parallel loop
// it prefers the one that waits for nothing, as that has failed.
func frameAt(t *task, f *frame, path string) *frame {
	found := f
	for i, child := range f.Children {
		tasks := tasksWithin(t, f)
		if fork, is := t.body.(forkTask); is {
			tasks = fork.branches[i]
		}
		if child.At >= len(tasks) || tasks[child.At].path == "" || !strings.HasPrefix(path+"/", tasks[child.At].path+"/") {
			continue
		}
		found = frameAt(tasks[child.At], child, path)
		waits := false
		child.walk(func(inner *frame) { waits = waits || inner.Arguments != nil || inner.Promise != nil })
		if !waits {
			break
		}
	}
	return found
}
