package workflows

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Inspect returns the data that a stored run has at a task. Each part is cut at most bytes.
func (room *Room) Inspect(ctx context.Context, s *flow.Step, e *event.Event, task string, most int) (workflow.Inspected, error) {
	room.moving.Lock()
	defer room.moving.Unlock()
	if err := ctx.Err(); err != nil {
		return workflow.Inspected{}, err
	}
	run, err := room.restore(ctx, s, e)
	if err != nil {
		return workflow.Inspected{}, err
	}
	return run.Inspect(task, most), nil
}
