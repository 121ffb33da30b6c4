package timeline

import (
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

// A workflow is one step that makes many calls. Their hops do not move its run on: the hop with its Ending does.

// followWorkflow follows a hop within a workflow. It returns false for a hop that moves the event as a plain step's does.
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
	return withTasks(stepOf(h), tasksOf(h)...)
}

// withTasks returns the name of a step, behind its tasks if it has any.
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

// tasksOf returns the task of the first of the hops that has one. Hops may be nil, and an emitted event is at no task.
func tasksOf(hops ...*adminapi.Hop) []string {
	for _, h := range hops {
		if h != nil && h.Task != "" && (h.Leg != adminapi.ToReply || isJoin(h.Dest)) {
			return []string{h.Task}
		}
	}
	return nil
}

// withStoredTasks gives the places that wait all tasks at which the store has their run: a hop names only the first.
func withStoredTasks(places, stored []adminapi.Now) {
	for i := range places {
		for _, s := range stored {
			if n := &places[i]; n.State == adminapi.Waiting && n.Subscription == s.Subscription && len(n.Tasks) == 1 && slices.Contains(s.Tasks, n.Tasks[0]) {
				if n.Tasks = s.Tasks; strings.HasPrefix(n.Text, forMail) {
					*n = inMailbox(*n, n.Step)
				}
			}
		}
	}
}

// inMailbox rewords the place of a workflow's run in its join. There it may as well wait for an event as for a link, and
// releasing it would end neither wait.
func inMailbox(n adminapi.Now, step string) adminapi.Now {
	n.Step, n.Text = step, forMail+withTasks(step, n.Tasks...)
	n.Because, n.Wait, n.Late, n.Wakes = "", "", false, n.Until != nil
	return n
}

const forMail = "for an answer or an event at "

// pathEnd shortens the path of a task to the innermost names that fit into so many columns.
func (d *Drawer) pathEnd(task string, columns int) string {
	task = terminal.Text(task)
	for rest, more := task, true; more && terminal.Columns(task) > columns; {
		if _, rest, more = strings.Cut(rest, "/"); more {
			task = d.Sign("…/", "~/") + rest
		}
	}
	return task
}

// sleepsIn says why a run waits for its time; "" unless it is a workflow's, and so has tasks.
func sleepsIn(tasks []string) string {
	if len(tasks) == 0 {
		return ""
	}
	return "it sleeps in its " + TaskNames(tasks...)
}
