package channel

import (
	"context"
	"errors"
	"io"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// WithNewest returns a stored run of the step's workflow with the definition that this has now. Other events stay as they are.
func (e lettersEngine) WithNewest(ctx context.Context, s *flow.Step, run *event.Event) (_ *event.Event, err error) {
	d := e.d
	if s.Workflow == nil || run.Type != flow.StoredRunType {
		return run, nil
	}
	if !d.sign.IsStoredRun(s.Channel, run) { // it is about to get our signature
		return nil, foreignRunError{}
	}
	d.workflows.moving.Lock()
	defer d.workflows.moving.Unlock()
	data := run.Data
	if run.Payload != nil {
		from, err := run.Payload.Open(ctx)
		if err != nil {
			return nil, err
		}
		data, err = io.ReadAll(io.LimitReader(from, workflow.MaxSaved))
		if err = errors.Join(err, from.Close()); err != nil {
			return nil, err
		}
	}
	c := d.workflows.computerOf(s)
	c.compute(func() { data, err = d.workflows.move(data, s.Workflow.Definition) })
	if err != nil {
		return nil, err
	}
	moved := d.sign.StoreRun(s.Channel, run, data)
	if d.tight(moved) {
		return nil, errors.New("with the newest definition the run is too large for the log, and there is no payload store")
	}
	return d.Claims.Rehome(ctx, s.Channel, moved, nil)
}

func (ws *workflows) move(saved []byte, definition string) ([]byte, error) {
	newest, err := ws.program(definition)
	if err != nil {
		return nil, err
	}
	run, err := workflow.Restore(saved, ws.program)
	if err != nil {
		return nil, err
	}
	if err := run.MoveTo(newest); err != nil {
		return nil, err
	}
	return run.Save(), nil
}
