package workflows

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// WithNewest migrates a dead-lettered run to the current definition of workflow s. Other events are returned unchanged.
func (rt *Runtime) WithNewest(ctx context.Context, s *flow.Step, e *event.Event, renames map[string]string) (*event.Event, error) {
	if s.Workflow == nil || e.Type != flow.StoredRunType {
		return e, nil
	}
	rt.moving.Lock()
	defer rt.moving.Unlock()
	run, err := rt.restore(ctx, s, e)
	if err != nil {
		return nil, err
	}
	c := rt.computerOf(s)
	c.compute(func() {
		if err = rt.move(run, s.Workflow.Definition, workflow.Move{At: rt.nextMove(s), Renames: renames}); err == nil {
			run.SetBookmark("") // detach the run from its call log entries, which fit only the old definition
			e = rt.Signer.StoreRun(s.Channel, e, run.Save())
		}
	})
	if err != nil {
		return nil, err
	}
	if rt.Engine.Tight(e) {
		return nil, errors.New("with the newest definition the run is too large for the log, and there is no payload store")
	}
	return rt.Claims.Rehome(ctx, s.Channel, e, nil)
}

// restore returns a copy of a stored run, outside of an activation. The caller holds rt.moving.
func (rt *Runtime) restore(ctx context.Context, s *flow.Step, e *event.Event) (run *workflow.Run, err error) {
	if !rt.Signer.IsStoredRun(s.Channel, e) {
		return nil, foreignRunError{}
	}
	data := e.Data
	if e.Payload != nil {
		from, err := e.Payload.Open(ctx)
		if err != nil {
			return nil, err
		}
		data, err = io.ReadAll(io.LimitReader(from, workflow.MaxSaved))
		if err = errors.Join(err, from.Close()); err != nil {
			return nil, err
		}
	}
	c := rt.computerOf(s)
	c.compute(func() { run, err = workflow.Restore(data, rt.program) })
	return run, err
}

func (rt *Runtime) move(run *workflow.Run, definition string, how workflow.Move) error {
	p, err := rt.program(definition)
	if err != nil {
		return err
	}
	return run.MoveTo(p, how)
}

// nextMove returns the timestamp for a new migration. It is later than all previous timestamps, despite any clock skew.
func (rt *Runtime) nextMove(s *flow.Step) time.Time {
	at := time.Now().UTC().Truncate(time.Millisecond)
	if all := rt.Runs.Migrations(s); len(all) > 0 && !at.After(all[len(all)-1].Time) {
		return all[len(all)-1].Time.Add(time.Millisecond)
	}
	return at
}

// Inspect returns a stored run's data at the given task. Each value is truncated to maxBytes.
func (rt *Runtime) Inspect(ctx context.Context, s *flow.Step, e *event.Event, task string, maxBytes int) (workflow.Inspected, error) {
	rt.moving.Lock()
	defer rt.moving.Unlock()
	if err := ctx.Err(); err != nil {
		return workflow.Inspected{}, err
	}
	run, err := rt.restore(ctx, s, e)
	if err != nil {
		return workflow.Inspected{}, err
	}
	return run.Inspect(task, maxBytes), nil
}
