package channel

import (
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// A run tells where it is by the paths of its tasks. Each hop has the tasks that have begun since the last hop, and a run
// that is stored has the tasks at which it stands: see flow.AtTasks.

// Outline returns the tasks of a workflow's present definition.
func (d *Dispatcher) Outline(w *flow.Workflow) ([]workflow.Outlined, error) {
	p, err := d.workflows.program(w.Definition)
	if err != nil {
		return nil, err
	}
	return p.Outline(), nil
}

// taskBegins notes a task for the run's next hop.
func (rep *reporter) taskBegins(task string) {
	if rep.began == nil {
		rep.began = new(flow.Trail)
	}
	rep.began.Add(task)
}

// takeBegan returns the tasks that no hop has told of.
func (rep *reporter) takeBegan() (began *flow.Trail) {
	began, rep.began = rep.began, nil
	return began
}

// nameTasks completes a hop of a workflow.
func (rep *reporter) nameTasks(h *Hop) {
	if h.Task = rep.emitting; h.Task != "" {
		return // an emitted event has a way of its own
	}
	if h.Began = rep.takeBegan(); h.Leg == ToDeadLetter || h.Leg != ToStep && h.Event.Type == flow.StoredRunType {
		h.Task = firstTask(flow.TasksOf(h.Event))
	}
}

func firstTask(tasks []string) string {
	if len(tasks) == 0 {
		return ""
	}
	return tasks[0]
}
