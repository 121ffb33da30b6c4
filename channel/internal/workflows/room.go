package workflows

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/runs"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows/runfiles"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Room runs the workflows of one process.
type Room struct {
	*engine.Parts
	// Limits is set before the first run.
	Limits  Limits
	engine  Engine
	runs    Runs
	secrets Secrets
	now     func() time.Time // the clock of the code that a Simulation shares
	dry     bool             // it is that of a DryRun

	turns     *cpuQueue
	gate      workflow.Gate
	compiling singleflight.Group
	breadth   breadthCounter
	deaths    *crashWatch // nil without Claims
	programs  cache[string, workflow.Program]
	filters   cache[string, workflow.Filter]
	documents cache[documentName, workflow.Document]
	tokens    tokens
	naps      naps
	starts    runfiles.Starts
	callLogs  callLogs
	// moving is held while an operator's command has a run in memory. The budget does not count its memory, so runs take turns.
	moving sync.Mutex
	// definitions are those of migrations, by workflow and name.
	definitions cache[[2]string, string]
}

// Engine starts other flows, and describes the methods.
type Engine interface {
	Forward(ctx context.Context, s *flow.Step, c *flow.Channel, e *event.Event, bid *engine.Bid, repliesLeft int) error
	PublishOnce(ctx context.Context, c *flow.Channel, e *event.Event, bid *engine.Bid) error
}

// Runs finds runs, and knows which are cancelled or migrated. Package runs describes the methods.
type Runs interface {
	IsCancelled(*flow.Step, *event.Event) bool
	Runs(context.Context, runs.RunChoice) ([]runs.StoredRun, error)

	Migrations(*flow.Step) []*runs.Migration
	MigrationsOf(*flow.Step, flow.Run) []*runs.Migration
	PutMigration(ctx context.Context, s *flow.Step, m runs.Migration, ids []string) error
	RemoveMigrations(context.Context, []*runs.Migration)
	LearnMigrations(context.Context) error
}

// Task is what the room needs of a task of the engine, which describes the methods.
type Task interface {
	// Where it stands.
	Context() context.Context
	Fetching() context.Context
	View() *flow.View
	Input() engine.Input
	Received() time.Time
	AwaitRecord() bool
	At() engine.LegState
	Chain() *engine.Chain
	SetEvent(*event.Event)
	Checkpoint(name string, mark func() error)

	// Memory for the run.
	Workspace() *engine.Workspace
	Holder(*flow.Step) *engine.Holder

	// Its files.
	Payloads() *payload.Tracker

	// Effects, and telling the Observer.
	Begin(s *flow.Step, dest, name, method string, number int) engine.Attempt
	Intent(s *flow.Step, key string, number int) *engine.Intent
	Emit(s *flow.Step, b *flow.Broker, e *event.Event, key, name string) (engine.Outcome, error)
	Hop(s *flow.Step, leg flow.Leg, dest string, e *event.Event) *flow.Hop
	Passes(name string)
	Notes() engine.Notes
}

// visit is a task while it works in this room. It implements waits.Recipient.
type visit struct {
	Task
	room *Room
}

// New returns a Room. secrets may be nil.
func New(parts *engine.Parts, e Engine, runs Runs, secrets Secrets) *Room {
	room := &Room{Parts: parts, engine: e, runs: runs, secrets: secrets, now: time.Now, turns: newCPUQueue(min(2*runtime.GOMAXPROCS(0), mostComputing))}
	room.programs.most, room.documents.most, room.filters.most, room.tokens.fetches.most = programsKept, documentsKept, filtersKept, tokensKept
	room.definitions.most = definitionsKept
	room.callLogs.opened = time.Now()
	room.gate = make(workflow.Gate, max(parts.Budget.Total()/budgetOfAPlace, 1))
	if parts.Claims != nil {
		room.deaths = newCrashWatch(parts.Claims.Room(), room.turns, parts.Logger)
		parts.Codec.Runs = room.storedRuns()
	}
	return room
}

// Stop is called when nothing computes any more.
func (room *Room) Stop() {
	if room.deaths != nil {
		room.deaths.Stop()
	}
}

// program is programOf for what operators ask for, which has a share of the cache of its own.
func (room *Room) program(definition string) (*workflow.Program, error) {
	return room.programOf("", definition)
}

func (room *Room) programOf(namespace, definition string) (*workflow.Program, error) {
	if p := room.programs.get(definition); p != nil {
		return p, nil
	}
	compiled, err, _ := room.compiling.Do(definition, func() (any, error) {
		p, err := workflow.Compile(definition)
		if err == nil {
			room.programs.put(namespace, definition, p, len(definition)+p.Memory())
		}
		return p, err
	})
	p, _ := compiled.(*workflow.Program)
	return p, err
}

func (room *Room) filter(namespace, text string) (f *workflow.Filter, err error) {
	if f = room.filters.get(text); f == nil {
		if f, err = workflow.CompileFilter(text); err == nil {
			room.filters.put(namespace, text, f, len(text)+f.Memory())
		}
	}
	return f, err
}

// Outline returns the tasks of a workflow's present definition.
func (room *Room) Outline(w *flow.Workflow) ([]workflow.Outlined, error) {
	p, err := room.program(w.Definition)
	if err != nil {
		return nil, err
	}
	return p.Outline(), nil
}

var errNoWorkflow = fmt.Errorf("%w: the event is a run of a workflow, whose name another object has taken", flow.ErrStepRemoved)

// Check is Undecided unless the event was stored by a workflow that has had the channel of s. Its data is not for s to see. A sink of
// dead letters gets stored runs too, but of other channels.
func (room *Room) Check(t Task, s *flow.Step) engine.Outcome {
	at := t.At()
	if at.Event.Type != flow.StoredRunType || s.Kind == flow.RunsWorkflow || at.Leg != flow.ToStep || at.Travel != flow.Stored {
		return engine.Outcome{}
	}
	if s.StoppedHere() || engine.UntilDue(at.Event) > 0 || !room.Signer.IsStoredRun(s.Channel, at.Event) { // its workflow may be back in time
		return engine.Outcome{}
	}
	return engine.FailedAt(s.Channel.URL, egress.Result{Err: errNoWorkflow})
}
