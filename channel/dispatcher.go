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
	"github.com/sidestep-dev/sidestep/channel/internal/streams"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/internal/waking"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows/runfiles"
)

// Dispatcher stores the events that ingress accepts, and delivers them to the subscriptions of the current routing table. It is
// safe for concurrent use. Create a table's logs and groups before calling Apply. The Dispatcher itself only creates side logs
// (for retries, dead letters and the like), and recreates logs that the broker has lost.
type Dispatcher struct {
	Config
	engine    *engine.Engine
	links     *waits.Links
	limits    *limits.Limiter
	waker     *waking.Waker
	runs      *runs.Registry
	waits     *waits.Coordinator
	recording *recording.Recorder
	canceller *runs.Canceller
	workflows *workflows.Runtime
	streams   *streams.Runtime
	applied   chan struct{} // signals a table change; capacity 1
}

// New returns a Dispatcher with an empty table. Call Close to release it.
func New(c Config) (*Dispatcher, error) { return assemble(c, (*Dispatcher).hooks) }

// assemble builds the engine and then the subsystems, in dependency order. The engine calls the subsystems only through hooks.
func assemble(c Config, hooks func(*Dispatcher) engine.Hooks) (*Dispatcher, error) {
	if err := c.Validate(); err != nil {
		return nil, fmt.Errorf("configure dispatcher: %w", err)
	}
	c = c.withDefaults()
	eng, err := engine.New(engine.Config{
		Backend: c.Backend, Sender: c.Sender, ShadowSender: c.ShadowSender, Key: c.Key, Budget: c.Budget, Claims: c.Claims,
		Pods: c.Pods, Tuning: c.tuning(), Window: c.Window, AttemptTimeout: c.AttemptTimeout,
		Observer: c.Observer, HeadStart: c.HeadStart, Tracer: c.Tracer, Logger: c.Logger, Entered: c.Entered,
		RunRenewer: runfiles.Renewer{Claims: c.Claims},
	})
	if err != nil {
		return nil, err
	}
	d := &Dispatcher{Config: c, engine: eng, applied: make(chan struct{}, 1)}
	d.links = &waits.Links{Claims: c.Claims, Tables: &eng.Tables, Logger: eng.Warner, AnswerBase: eng.AnswerBase}
	d.limits = limits.New(&eng.Tables, c.Window, workflows.DeclaredLimits)
	d.waker = waking.New(waking.Deps{Tables: &eng.Tables, Sender: c.Sender, Logger: c.Logger})
	d.waker.Off.Store(c.Tuning.NoWake)
	d.runs = runs.New(runs.Deps{
		Backend: c.Backend, Tables: &eng.Tables, Sides: eng.Sides, Codec: &eng.Codec, Signer: &eng.Signer,
		Letters: eng.Letters, Names: &eng.Names, Versions: &eng.Versions, Logger: eng.Warner,
		Claims: c.Claims, Answers: eng.Answers, Nonces: &eng.Nonces, Links: d.links,
		DiscardFiles: runfiles.Discarder{Claims: c.Claims, Signer: &eng.Signer, Discards: eng.Discards}.Cancelled,
	})
	d.waits = waits.New(waits.Deps{
		Backend: c.Backend, Tables: &eng.Tables, Sides: eng.Sides, Codec: &eng.Codec, Claims: c.Claims, Discards: eng.Discards,
		Budget: c.Budget, Nonces: &eng.Nonces, Observer: c.Observer, Logger: eng.Warner,
		Engine: eng, Links: d.links, Runs: d.runs, Limits: d.limits, LettersKeptFor: eng.Letters.KeptFor,
	})
	d.recording = recording.New(recording.Deps{
		Backend: c.Backend, Tables: &eng.Tables, Sides: eng.Sides, Nonces: &eng.Nonces, Logger: eng.Warner,
		History: c.RunHistory, OwnerOf: c.OwnerOf, Vanished: d.runs.Vanished,
		Signer: &eng.Signer, Sender: c.Sender, Engine: eng,
	})
	d.runs.RecordWithdrawn = d.recording.Withdrawn
	d.canceller = &runs.Canceller{Registry: d.runs, HurryOrders: eng.HurryOrders, Withdraw: d.waits.WithdrawCancelled, Record: d.recording.Cancelled}
	callLogs := workflows.NewCallLogs(c.Backend, eng.Sides, &eng.Tables, eng.Warner)
	d.workflows = workflows.New(workflows.Deps{
		Engine: eng, Tables: &eng.Tables, Budget: c.Budget, Observer: c.Observer, Logger: eng.Warner,
		Sender: c.Sender, Timeout: eng.Timeout, Secrets: c.Secrets, Callers: eng.Callers, Nonces: &eng.Nonces, Limits: d.limits, Links: d.links,
		Signer: &eng.Signer, Claims: c.Claims, Discards: eng.Discards, CallLogs: callLogs, Mailboxes: d.waits,
		Runs: d.runs, LearnMigrations: d.canceller.LearnMigrations, Waker: d.waker,
	})
	d.recording.Labeller = d.workflows
	d.streams = streams.New(streams.Deps{
		Config: c.Streams, Engine: eng, Backend: c.Backend, Tables: &eng.Tables, Claims: c.Claims, Budget: c.Budget, Observer: c.Observer, Logger: c.Logger,
	})

	eng.Start(hooks(d))
	eng.Loop("cancellations", d.canceller.Load)
	eng.Loop("call logs", callLogs.Trim)
	eng.Loop("limits", func(ctx context.Context) { d.waits.PrepareLimits(ctx, d.applied) })
	return d, nil
}

// hooks returns the engine's callbacks into the subsystems. Each gives its subsystem only the parts of engine.Task that it needs.
func (d *Dispatcher) hooks() engine.Hooks {
	return engine.Hooks{
		Kinds: map[flow.Kind]engine.Work{
			flow.RunsWorkflow: func(t engine.Task, s *flow.Step) engine.Outcome {
				return d.workflows.Run(t, t.Budget(), t.Writer(), t.Reporter(), s)
			},
			flow.ReadsStream: func(t engine.Task, s *flow.Step) engine.Outcome { return streams.Refuse(t, t.Reporter(), s) },
			flow.WritesStream: func(t engine.Task, s *flow.Step) engine.Outcome {
				return d.streams.Write(t, t.Budget(), t.Reporter(), s)
			},
		},
		Checks: []engine.Check{
			{Name: "is its run cancelled?", Ask: func(t engine.Task, s *flow.Step) engine.Outcome { return d.runs.Check(t, s) }},
			{Name: "is it a part of a wait?", Ask: d.checkWaits},
			{Name: "is it a run whose workflow is gone?", Ask: func(t engine.Task, s *flow.Step) engine.Outcome { return d.workflows.Check(t.At(), s) }},
		},
		Branches:      waits.Branches{Links: d.links},
		Listeners:     waits.Listeners{},
		Links:         d.links,
		Cancellations: d.runs,
		Recorder:      d.recording,
		Waker:         d.waker,
		Notes:         func(t engine.Task, s *flow.Step, e *event.Event) engine.Notes { return d.recording.Notes(t, s, e) },
		OfferLink:     func(t engine.Task, s *flow.Step) (engine.StepLink, engine.Outcome) { return d.links.OfferLink(t, s) },
		Admit: func(t engine.Task, s *flow.Step) (engine.Permit, engine.Outcome) {
			return d.waits.Admit(t, t.Writer(), s)
		},
		CountWaiting: d.waits.Count,
		ReadInbox:    func(inbox engine.Inbox) { d.waits.Lead(inbox) },
		WakeCaller: func(t engine.Task, owed *callers.Owed) error {
			return d.waits.WakeCaller(t.Context(), t.Writer(), owed)
		},
		WithNewest:     d.workflows.WithNewest,
		Dropped:        d.workflows.Dropped,
		LastDeathAfter: d.workflows.LastDeathAfter,
	}
}

func (d *Dispatcher) checkWaits(t engine.Task, s *flow.Step) engine.Outcome {
	if t.At().Detour == nil {
		return waits.Enter(t, s)
	}
	return d.waits.Detour(t, t.Budget(), t.Writer(), t.Reporter(), d.workflows.Recipient(t, t.Budget()), s)
}

// Close stops fetching and lets in-flight deliveries finish until ctx ends. It then cancels the rest with ErrStopped, and returns
// an error if there were any. Records that are only waiting, for example for a retry, are left for redelivery. Close returns once
// all goroutines have exited. It does not close the Backend or the Sender.
func (d *Dispatcher) Close(ctx context.Context) error {
	defer d.streams.Stop()
	defer d.workflows.Stop()
	defer d.recording.Stop()
	defer d.limits.Stop()
	defer d.waker.Stop()
	return d.engine.Close(ctx)
}
