package runs

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
)

// Room finds and cancels runs. It implements engine.Cancellations.
type Room struct {
	*engine.Parts
	// Record, unless nil, is told of each stored event whose run is cancelled.
	Record func(context.Context, *flow.Step, *event.Event) error
	// DiscardFiles, unless nil, is told of a run that is cancelled in its sleep, or in its mailbox.
	DiscardFiles func(context.Context, *flow.Step, *event.Event)

	engine Engine
	waits  Waits
	known  registry
	flags  flagCache

	migrations migrations
}

// Engine is what the room needs of the engine, which describes the methods.
type Engine interface {
	Loop(name string, run func(context.Context))
	HurryOrders()
}

// Waits ends the waits of cancelled runs.
type Waits interface {
	WithdrawCancelled(ctx context.Context, host, key string) error
}

// Task is what the room needs of a task of the engine.
type Task interface {
	Fetching() context.Context
	At() engine.LegState
	Input() engine.Input
}

// New returns a Room. Tasks wait until Start has read the cancellations.
func New(parts *engine.Parts, e Engine, w Waits) *Room {
	return &Room{Parts: parts, engine: e, waits: w}
}
