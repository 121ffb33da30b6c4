package timeline

import (
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

// A whole workflow counts as one step, however many calls it makes. So a call does not move the event to another position.

// followWorkflow updates the event's positions for a hop inside a workflow. It returns false if the hop needs ordinary handling.
func (w *whereabouts) followWorkflow(h *adminapi.Hop) bool {
	at := subscriptionOf(h)
	if h.Ending == adminapi.Faulted {
		now := adminapi.Now{State: adminapi.Faulted, Since: h.End(), Text: stepOf(h) + " has ended with an error", Because: h.Answer}
		now.Tasks = tasksOf(h)
		w.ends = append(w.ends, w.about(at, now))
	}
	if !isTaskCall(h) && h.Ending != adminapi.Sleeps {
		return false
	}
	w.see(h)
	switch before := w.at[at]; {
	case h.Ending == adminapi.Sleeps:
		w.at[at] = &stay{since: h.End(), stored: h}
	case h.Pause > 0:
		return false // The call will be retried, so let follow treat it like any failed attempt.
	case before != nil && before.failed != nil && before.failed.Task != h.Task && before.since.Add(before.failed.Pause).After(h.Start):
		// Another branch is still waiting for a retry, so keep that position.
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

// stepAndTask is like stepOf, but also names the workflow task.
func stepAndTask(h *adminapi.Hop) string {
	return withTasks(stepOf(h), tasksOf(h)...)
}

// withTasks returns a phrase such as "task a of STEP", or just the step's name if there are no tasks.
func withTasks(step string, tasks ...string) string {
	if len(tasks) == 0 {
		return step
	}
	return TaskNames(tasks...) + " of " + step
}

// TaskNames returns "task a", or "tasks a, b".
func TaskNames(tasks ...string) string {
	if len(tasks) == 1 {
		return "task " + terminal.Text(tasks[0])
	}
	return "tasks " + terminal.Text(strings.Join(tasks, ", "))
}

// isTaskCall reports whether a hop is a call that a workflow has made.
func isTaskCall(h *adminapi.Hop) bool {
	return h.Task != "" && h.Leg == adminapi.ToStep && h.Ending == "" && !h.Final
}

// tasksOf returns the first workflow task that the given attempts name. It skips nil arguments and attempts to emit an event.
func tasksOf(hops ...*adminapi.Hop) []string {
	for _, h := range hops {
		if h != nil && h.Task != "" && (h.Leg != adminapi.ToReply || isJoin(h.Dest)) {
			return []string{h.Task}
		}
	}
	return nil
}

// withStoredTasks completes the list of tasks in which a run waits. A delivery attempt names only the first, but the store has them all.
func withStoredTasks(positions, stored []adminapi.Now) {
	for i := range positions {
		for _, s := range stored {
			if n := &positions[i]; n.State == adminapi.Waiting && n.Subscription == s.Subscription && len(n.Tasks) == 1 && slices.Contains(s.Tasks, n.Tasks[0]) {
				if n.Tasks = s.Tasks; strings.HasPrefix(n.Text, forSignal) {
					*n = inMailbox(*n, n.Step)
				}
			}
		}
	}
}

// inMailbox changes n to say that a workflow run waits for an event or a callback. The command "joins release" cannot end such a wait, so
// inMailbox clears n.Wait, the ID that users would pass to that command.
func inMailbox(n adminapi.Now, step string) adminapi.Now {
	n.Step, n.Text = step, forSignal+withTasks(step, n.Tasks...)
	n.Because, n.Wait, n.Late, n.Wakes = "", "", false, n.Until != nil
	return n
}

const forSignal = "for an answer or an event at "

// pathEnd shortens a task path to the innermost names that fit in the given number of columns.
func (d *Drawer) pathEnd(task string, columns int) string {
	task = terminal.Text(task)
	for rest, more := task, true; more && terminal.Columns(task) > columns; {
		if _, rest, more = strings.Cut(rest, "/"); more {
			task = d.Sign("…/", "~/") + rest
		}
	}
	return task
}

// sleepsIn describes the tasks in which a workflow run is sleeping. It returns "" if there are no tasks.
func sleepsIn(tasks []string) string {
	if len(tasks) == 0 {
		return ""
	}
	return "it sleeps in its " + TaskNames(tasks...)
}
