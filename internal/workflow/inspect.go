package workflow

import (
	"bytes"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Inspected is a run's data as the workflow's expressions see it, encoded as JSON.
type Inspected struct {
	// Input is the task's input, and Context is the value of $context.
	Input, Context []byte
	// Cut is set if Input or Context was truncated or omitted.
	Cut bool
}

// Inspect returns the run's data at the task with the given path, or at the nearest enclosing task. Each part is cut to maxBytes.
func (r *Run) Inspect(path string, maxBytes int) (out Inspected) {
	text := func(v *value) []byte {
		if v.size > MaxData { // do not encode it: JSON repeats every shared part, so the text could be huge
			out.Cut = true
			return nil
		}
		whole := values.Encode(v.data)
		out.Cut = out.Cut || len(whole) > maxBytes
		return bytes.Clone(whole[:min(len(whole), maxBytes)])
	}
	input, context := text(frameAt(r.program.root, r.state.Root, path).Raw), text(r.state.Context)
	out.Input, out.Context = input, context
	return out
}

// frameAt returns the state (frame) of the task at path, or else of the nearest enclosing task. The search starts at task t, whose frame is
// f. A parallel loop has a frame per iteration. We want the iteration that failed, so we prefer one that is not waiting for anything.
func frameAt(t *task, f *frame, path string) *frame {
	found := f
	for i, child := range f.Children {
		tasks := tasksOfChild(t, f, i)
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

// tasksOfChild returns the task list that f.Children[i] runs through, where f is the frame of task t.
func tasksOfChild(t *task, f *frame, i int) list {
	if fork, is := t.body.(forkTask); is {
		return fork.branches[i]
	}
	return tasksWithin(t, f)
}
