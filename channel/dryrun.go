package channel

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/internal/workflows"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// DryRun makes the calls of a workflow's run for "sidestep test". Its types are internal, so other programs cannot use it.
type DryRun = workflows.DryRun

// NewDryRun starts a run of the workflow of c, whose definition is p.
func NewDryRun(c *Channel, p *workflow.Program, id string, input workflow.Message, clock func() time.Time) (*DryRun, error) {
	return workflows.NewDryRun(c, p, id, input, clock)
}
