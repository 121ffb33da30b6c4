package channel

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// ForgetAnswer erases the answer that is kept for a caller, and returns it; nil: there was none.
func (d *Dispatcher) ForgetAnswer(ctx context.Context, c flow.Caller) (*callers.Answer, error) {
	if d.engine.Answers == nil {
		return nil, nil
	}
	return d.engine.Answers.Forget(ctx, c)
}

// Inspect returns the data that a workflow's stored run has at a task. Each part is cut at most bytes.
func (d *Dispatcher) Inspect(ctx context.Context, s *flow.Step, run *event.Event, task string, most int) (workflow.Inspected, error) {
	return d.workflows.Inspect(ctx, s, run, task, most)
}
