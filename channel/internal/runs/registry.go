package runs

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/lineage"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// Registry finds stored runs, and knows which are cancelled or migrated. It implements engine.Cancellations.
type Registry struct {
	Deps
	// RecordWithdrawn notes in history that a cancelled run has left its join. It is set after New, as the recorder needs the Registry.
	RecordWithdrawn func(context.Context, *flow.Step, *event.Event) error

	known      cancellations
	flags      flagCache
	migrations migrations
}

// Deps are the stores that a Registry uses.
type Deps struct {
	// These are used to read the logs and to work out why each record is waiting.
	Backend  backend.Backend
	Tables   *flow.Tables
	Sides    *sidelog.Logs
	Codec    *payload.Codec
	Signer   *flow.Signer
	Letters  *letters.Store
	Names    *engine.UniqueNames
	Versions *lineage.Order
	Logger   *engine.Warner

	// These are used to store cancellations and to clean up cancelled runs. Claims and Answers may be nil.
	Claims       *payload.Claims
	Answers      *callers.Notes
	Nonces       *engine.Nonces
	Links        *waits.Links
	DiscardFiles func(_ context.Context, _ *flow.Channel, run *event.Event)
}

// New returns a Registry. Tasks wait until Canceller.Load has read the cancellations.
func New(deps Deps) *Registry {
	reg := &Registry{Deps: deps, known: cancellations{began: time.Now(), read: make(chan struct{})}}
	reg.known.now.Store(new(snapshot))
	if deps.Claims == nil {
		reg.known.open()
	}
	return reg
}

// Canceller adds cancellations from this and other processes to a Registry, and carries them out. It is a separate type to avoid
// a dependency cycle: it calls subsystems that themselves need the Registry.
type Canceller struct {
	*Registry
	// HurryOrders unblocks events that are queued behind a cancelled event with the same key.
	HurryOrders func()
	// Withdraw removes the events of cancelled runs from the join with the given key. host is the UID of the join's step.
	Withdraw func(ctx context.Context, host, key string) error
	// Record notes in history that the run of a stored event is cancelled.
	Record func(context.Context, *flow.Step, *event.Event) error
}

// Task is the subset of engine.Task that this package uses.
type Task interface {
	Fetching() context.Context
	At() engine.LegState
	Input() engine.Input
}
