package channel

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows"
)

// Types that package [workflows] describes.
type (
	MigrateOptions = workflows.MigrateOptions
	MigratedRun    = workflows.MigratedRun
)

// ErrRenames is described at [workflows.ErrRenames].
var ErrRenames = workflows.ErrRenames

// Migrate has the waiting runs of a step that is a workflow go on by its present definition, and tells of each. Other processes
// learn of that by LearnMigrations or WatchCancellations. After an error another call goes on with the rest.
func (d *Dispatcher) Migrate(ctx context.Context, s *flow.Step, o MigrateOptions, tell func(MigratedRun)) error {
	return d.workflows.Migrate(ctx, s, o, tell)
}

// LearnMigrations has this process know at once of the migrations that others have made.
func (d *Dispatcher) LearnMigrations(ctx context.Context) error {
	return d.canceller.LearnMigrations(ctx)
}
