package workflows

import (
	"context"
	"errors"
	"io"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// WithNewest returns a stored run of the step's workflow with the definition that this has now. Other events stay as they are.
func (room *Room) WithNewest(ctx context.Context, s *flow.Step, run *event.Event) (_ *event.Event, err error) {
	if s.Workflow == nil || run.Type != flow.StoredRunType {
		return run, nil
	}
	if !room.Signer.IsStoredRun(s.Channel, run) { // it is about to get our signature
		return nil, foreignRunError{}
	}
	room.moving.Lock()
	defer room.moving.Unlock()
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
	c := room.computerOf(s)
	c.compute(func() { data, err = room.move(data, s.Workflow.Definition) })
	if err != nil {
		return nil, err
	}
	moved := room.Signer.StoreRun(s.Channel, run, data)
	if room.Tight(moved) {
		return nil, errors.New("with the newest definition the run is too large for the log, and there is no payload store")
	}
	return room.Claims.Rehome(ctx, s.Channel, moved, nil)
}

func (room *Room) move(saved []byte, definition string) ([]byte, error) {
	newest, err := room.program(definition)
	if err != nil {
		return nil, err
	}
	run, err := workflow.Restore(saved, room.program)
	if err != nil {
		return nil, err
	}
	if err := run.MoveTo(newest, workflow.Move{}); err != nil {
		return nil, err
	}
	return run.Save(), nil
}
