package workflows

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/limits"
	"github.com/sidestep-dev/sidestep/channel/internal/runs"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/internal/waking"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows/runfiles"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Runtime runs the workflows of one process.
type Runtime struct {
	Deps
	now func() time.Time // time.Now, or the simulated clock of a DryRun
	dry bool             // this Runtime belongs to a DryRun

	cpu           *cpuQueue
	gate          workflow.Gate
	compiling     singleflight.Group
	breadth       breadthCounter
	crashes       *crashWatch // nil without Claims
	programs      cache[string, workflow.Program]
	filters       cache[string, workflow.Filter]
	documents     cache[documentName, workflow.Document]
	tokens        tokens
	shortSleepers shortSleepers
	starts        runfiles.Starts
	// moving is locked while an operator command has a run in memory. Such runs are not charged to the memory budget, so only one
	// may be loaded at a time.
	moving sync.Mutex
	// definitions caches the target definitions of migrations, keyed by workflow and definitionName.
	definitions cache[[2]string, string]
}

// Deps are the stores and subsystems that a Runtime uses.
type Deps struct {
	Engine   Engine
	Tables   *flow.Tables
	Budget   *budget.Budget
	Observer flow.Observer
	Logger   *engine.Warner

	// Dependencies for making calls. Secrets, Callers and Waker may be nil.
	Sender  egress.Sender
	Timeout func(*flow.Step) time.Duration
	Secrets flow.Secrets
	Callers *callers.Calls
	Nonces  *engine.Nonces
	Limits  *limits.Limiter
	Links   *waits.Links
	Waker   *waking.Waker

	// Dependencies for storing runs and their files. Claims may be nil.
	Signer    *flow.Signer
	Claims    *payload.Claims
	Discards  *payload.Discards
	CallLogs  *CallLogs
	Mailboxes Mailboxes

	Runs            Runs
	LearnMigrations func(context.Context) error
}

// Mailboxes gives access to parked runs. See waits.Coordinator for the methods.
type Mailboxes interface {
	Leads(uid string) bool
	OpenMailbox(s *flow.Step, mailbox join.Key) *waits.OpenMailbox
	WakeUp(ctx context.Context, s *flow.Step, mailbox join.Key, id string) error
}

// Engine starts other flows, and limits the data that a run stores.
type Engine interface {
	Forward(ctx context.Context, s *flow.Step, c *flow.Channel, e *event.Event, reservation *engine.Reservation, repliesLeft int) error
	PublishOnce(ctx context.Context, c *flow.Channel, e *event.Event, reservation *engine.Reservation) error
	CheckpointAfter() time.Duration
	Tight(*event.Event) bool
	NoteProducer(uid string)
}

// Runs finds runs, and knows which are cancelled or migrated. Package runs describes the methods.
type Runs interface {
	IsCancelled(*flow.Step, *event.Event) bool
	Runs(context.Context, runs.RunChoice) ([]runs.StoredRun, error)

	Migrations(*flow.Step) []*runs.Migration
	MigrationsOf(*flow.Step, flow.Run) []*runs.Migration
	PutMigration(ctx context.Context, s *flow.Step, m runs.Migration, ids []string) error
	RemoveMigrations(context.Context, []*runs.Migration)
}

// Task exposes the current state of a task. This and the next three interfaces mirror the engine types of the same names.
type Task interface {
	Context() context.Context
	Fetching() context.Context
	View() *flow.View
	Input() engine.Input
	At() engine.LegState
	Chain() *engine.Chain
	SetEvent(*event.Event)
}

// TaskBudget accounts for the memory of a run.
type TaskBudget interface {
	Workspace() *engine.Workspace
	Holder(*flow.Step) *engine.MemoryHolder
}

// TaskWriter makes the effects of a run durable.
type TaskWriter interface {
	AwaitRecord() bool
	Checkpoint(name string, mark func() error)
	Payloads() *payload.Tracker
	Announce() (name string, end func())
	AwaitGone(s *flow.Step, name string) (waited bool, _ error)
	Intent(s *flow.Step, key string, number int) *engine.Intent
	Emit(s *flow.Step, b *flow.Broker, e *event.Event, key, name string) (engine.Outcome, error)
}

// TaskReporter reports the tasks and calls of a run.
type TaskReporter interface {
	Begin(s *flow.Step, dest, name, method string, number int) engine.Attempt
	Hop(s *flow.Step, leg flow.Leg, dest string, e *event.Event) *flow.Hop
	Passes(name string)
	Notes() engine.Notes
}

// runTask wraps an engine task that executes a workflow. It implements waits.Recipient.
type runTask struct {
	Task
	budget TaskBudget
	rt     *Runtime
}

// New returns a Runtime. The caller must call Stop on shutdown.
func New(deps Deps) *Runtime {
	rt := &Runtime{Deps: deps, now: time.Now, cpu: newCPUQueue(min(2*runtime.GOMAXPROCS(0), maxComputing))}
	rt.programs.maxBytes, rt.documents.maxBytes, rt.filters.maxBytes, rt.tokens.fetches.maxBytes = programsKept, documentsKept, filtersKept, tokensKept
	rt.definitions.maxBytes = definitionsKept
	rt.gate = make(workflow.Gate, max(deps.Budget.Total()/budgetPerSlot, 1))
	if deps.Claims != nil {
		rt.crashes = newCrashWatch(deps.Claims.Room(), rt.cpu, deps.Logger.Logger)
	}
	return rt
}

// Stop records a clean shutdown. Call it after all runs have stopped executing.
func (rt *Runtime) Stop() {
	if rt.crashes != nil {
		rt.crashes.stop()
	}
}

// program is like programOf, but charges the cache entry to no namespace. It is mainly for operator commands.
func (rt *Runtime) program(definition string) (*workflow.Program, error) {
	return rt.programOf("", definition)
}

func (rt *Runtime) programOf(namespace, definition string) (*workflow.Program, error) {
	if p := rt.programs.get(definition); p != nil {
		return p, nil
	}
	compiled, err, _ := rt.compiling.Do(definition, func() (any, error) {
		p, err := workflow.Compile(definition)
		if err == nil {
			rt.programs.put(namespace, definition, p, len(definition)+p.Memory())
		}
		return p, err
	})
	p, _ := compiled.(*workflow.Program)
	return p, err
}

func (rt *Runtime) filter(namespace, text string) (f *workflow.Filter, err error) {
	if f = rt.filters.get(text); f == nil {
		if f, err = workflow.CompileFilter(text); err == nil {
			rt.filters.put(namespace, text, f, len(text)+f.Memory())
		}
	}
	return f, err
}

// Outline returns the tasks of a workflow's present definition.
func (rt *Runtime) Outline(w *flow.Workflow) ([]workflow.Outlined, error) {
	p, err := rt.program(w.Definition)
	if err != nil {
		return nil, err
	}
	return p.Outline(), nil
}

var errNoWorkflow = fmt.Errorf("%w: the event is a run of a workflow, whose name another object has taken", flow.ErrStepRemoved)

// Check keeps a stored run's private state from being sent to an ordinary step. That could happen after an edit replaces the workflow with
// the step s, so Check fails such a run. For all other events it returns the zero Outcome.
func (rt *Runtime) Check(at engine.LegState, s *flow.Step) engine.Outcome {
	if at.Event.Type != flow.StoredRunType || s.Kind == flow.RunsWorkflow || at.Leg != flow.ToStep || at.Travel != flow.Stored {
		return engine.Outcome{}
	}
	// Leave a run alone while it is paused or sleeping, because its workflow may be restored before it has to continue. Also let runs of
	// other channels through, because s may be their dead letter sink.
	if s.StoppedHere() || engine.UntilDue(at.Event) > 0 || !rt.Signer.IsStoredRun(s.Channel, at.Event) {
		return engine.Outcome{}
	}
	return engine.FailedAt(s.Channel.URL, egress.Result{Err: errNoWorkflow})
}
