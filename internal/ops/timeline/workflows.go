package timeline

import (
	"slices"

	"github.com/sidestep-dev/sidestep/internal/ops/adminapi"
	"github.com/sidestep-dev/sidestep/internal/ops/terminal"
)

// A workflow is one step that makes many calls. Their hops do not move its run on: the hop with its Ending does.

// followWorkflow follows a hop within a workflow. It returns false for a hop that moves the event as a plain step's does.
func (w *whereabouts) followWorkflow(h *adminapi.Hop) bool {
	at := subscriptionOf(h)
	if h.Ending == adminapi.Faulted {
		now := adminapi.Now{State: adminapi.Done, Since: h.End(), Text: stepOf(h) + " has ended with an error", Because: h.Answer}
		w.ends = append(w.ends, w.about(at, now))
	}
	if h.Task == "" {
		return false
	}
	if step := stepOf(h); !slices.Contains(w.seen, step) {
		w.seen = append(w.seen, step)
	}
	switch before := w.at[at]; {
	case h.Ending == adminapi.Sleeps:
		w.at[at] = &stay{since: h.End(), stored: h}
	case h.Pause > 0:
		return false // it waits for its next attempt
	case before != nil && before.failed != nil && before.failed.Task != h.Task && before.since.Add(before.failed.Pause).After(h.Start):
		// Another branch does.
	default:
		w.at[at] = &stay{since: h.End(), task: h}
	}
	return true
}

// inWorkflow describes a run between two of its calls.
func (w *whereabouts) inWorkflow(at string, s *stay) adminapi.Now {
	if !w.certain(s.since) {
		return w.lost(at, s.since)
	}
	return adminapi.Now{State: adminapi.AtStep, Since: s.since, Text: "at " + stepOf(s.task) + ", after a call of its task " + terminal.Text(s.task.Task)}
}

// stepAndTask is stepOf with the task of a workflow.
func stepAndTask(h *adminapi.Hop) string {
	if h.Task == "" {
		return stepOf(h)
	}
	return "task " + terminal.Text(h.Task) + " of " + stepOf(h)
}

// SleepsIn says why a run waits for its time; "" unless it is a workflow's, and so has a task.
func SleepsIn(task string) string {
	if task == "" {
		return ""
	}
	return "it sleeps in its task " + terminal.Text(task)
}
