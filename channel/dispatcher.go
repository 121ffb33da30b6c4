package channel

import (
	"context"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/limits"
	"github.com/sidestep-dev/sidestep/channel/internal/recording"
	"github.com/sidestep-dev/sidestep/channel/internal/runs"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows"
)

// Dispatcher moves events: it publishes the events that ingress accepts, and runs the subscriptions
// of the current table. Its methods may be called from any goroutine. The logs and groups of a
// table must exist before it is applied. The Dispatcher makes only side logs, and logs that the broker has lost.
type Dispatcher struct {
	Config
	engine    *engine.Engine
	waits     *waits.Room
	runs      *runs.Room
	workflows *workflows.Room
	recording *recording.Room
	applied   chan struct{} // capacity 1: the table has changed
}

// New makes a Dispatcher with an empty table. Close frees it.
func New(c Config) (*Dispatcher, error) { return assemble(c, (*Dispatcher).rooms) }

// assemble makes the engine and the rooms, and gives the engine those that rooms returns.
func assemble(c Config, rooms func(*Dispatcher) engine.Rooms) (*Dispatcher, error) {
	if err := c.Validate(); err != nil {
		return nil, fmt.Errorf("configure dispatcher: %w", err)
	}
	c = c.withDefaults()
	core, err := engine.New(engine.Config{
		Backend: c.Backend, Sender: c.Sender, ShadowSender: c.ShadowSender, Key: c.Key, Budget: c.Budget, Claims: c.Claims,
		Pods: c.Pods, Tuning: c.tuning(), Window: c.Window, AttemptTimeout: c.AttemptTimeout,
		Observer: c.Observer, HeadStart: c.HeadStart, Tracer: c.Tracer, Logger: c.Logger, Entered: c.Entered,
	})
	if err != nil {
		return nil, err
	}
	d := &Dispatcher{Config: c, engine: core, waits: &waits.Room{Parts: &core.Parts, Engine: core}, applied: make(chan struct{}, 1)}
	d.runs = runs.New(&core.Parts, core, d.waits)
	d.waits.Runs = d.runs
	d.recording = recording.New(&core.Parts, core, c.RunHistory)
	d.recording.OwnerOf, d.recording.Vanished, d.runs.Record = c.OwnerOf, d.runs.Vanished, d.recording.Cancelled
	d.workflows = workflows.New(&core.Parts, core, d.runs, c.Secrets)
	d.runs.DiscardFiles = d.workflows.DiscardFiles
	d.waits.Limits = limits.New(&core.Tables, core.Window, workflows.DeclaredLimits)
	d.workflows.Limits = workflows.Limits{Room: d.waits.Limits, Leads: d.waits.Leads}
	core.Start(rooms(d))
	d.runs.Start()
	core.Loop("call logs", d.workflows.TrimCallLogs)
	core.Loop("limits", func(ctx context.Context) { d.waits.PrepareLimits(ctx, d.applied) })
	return d, nil
}

// rooms lists where the engine calls a room. The functions narrow an engine.Task to the interface that the room has declared.
func (d *Dispatcher) rooms() engine.Rooms {
	return engine.Rooms{
		Kinds: map[flow.Kind]engine.Work{
			flow.RunsWorkflow: func(t engine.Task, s *flow.Step) engine.Outcome { return d.workflows.Run(t, s) },
		},
		Checks: []engine.Check{
			{Name: "is its run cancelled?", Ask: func(t engine.Task, s *flow.Step) engine.Outcome { return d.runs.Check(t, s) }},
			{Name: "is it a part of a wait?", Ask: d.checkWaits},
			{Name: "is it a run whose workflow is gone?", Ask: func(t engine.Task, s *flow.Step) engine.Outcome { return d.workflows.Check(t, s) }},
		},
		Waits:          d.waits,
		Cancellations:  d.workflows.Cancellations(d.runs),
		Recorder:       d.recording,
		Notes:          func(t engine.Task, s *flow.Step, e *event.Event) engine.Notes { return d.recording.Notes(t, s, e) },
		OfferLink:      func(t engine.Task, s *flow.Step) (engine.StepLink, error) { return d.waits.OfferLink(t, s) },
		Admit:          func(t engine.Task, s *flow.Step) (engine.Ticket, engine.Outcome) { return d.waits.Admit(t, s) },
		ReadInbox:      func(inbox engine.Inbox) { d.waits.Lead(inbox) },
		WakeCaller:     func(t engine.Task, owed *callers.Owed) error { return d.waits.WakeCaller(t, owed) },
		WithNewest:     d.workflows.WithNewest,
		LastDeathAfter: d.workflows.LastDeathAfter,
	}
}

func (d *Dispatcher) checkWaits(t engine.Task, s *flow.Step) engine.Outcome {
	if t.At().Detour == nil {
		return d.waits.Enter(t, s)
	}
	return d.waits.Detour(t, d.workflows.Recipient(t), s)
}

// Close stops in order: no more records are fetched; tasks in flight are finished until ctx ends
// (retries and waiting records do not wait: they come back); the rest is cancelled with ErrStopped.
// It returns when no goroutine is left, with an error if something had to be cancelled. The Backend
// and the Sender stay open: they are the caller's.
func (d *Dispatcher) Close(ctx context.Context) error {
	defer d.workflows.Stop()
	defer d.recording.Stop()
	defer d.waits.Limits.Stop()
	return d.engine.Close(ctx)
}
