package waits

import (
	"cmp"
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/limits"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// Coordinator matches up events that wait for each other, such as the answers of a Parallel's branches. The backend assigns each such join
// to one process, its leader, and that process's Coordinator runs it.
type Coordinator struct {
	Deps
	terms   terms
	inboxes inboxIndexes
	ages    journalAges
}

// Deps are the stores and subsystems that a Coordinator uses.
type Deps struct {
	Backend  backend.Backend
	Tables   *flow.Tables
	Sides    *sidelog.Logs
	Codec    *payload.Codec
	Claims   *payload.Claims // may be nil
	Discards *payload.Discards
	Budget   *budget.Budget
	Nonces   *engine.Nonces
	Observer flow.Observer
	Logger   *engine.Warner

	Engine         Engine
	Links          *Links
	Runs           Runs
	Limits         *limits.Limiter
	LettersKeptFor func(*flow.Channel) time.Duration
}

// New returns a Coordinator that leads no join yet.
func New(deps Deps) *Coordinator { return &Coordinator{Deps: deps} }

// Engine is the subset of engine.Engine that a Coordinator uses, to read the joins' inbox logs and to trace deliveries.
type Engine interface {
	HasInbox(uid string) (has, unknown bool)
	ReadSides(names ...string)
	BeginHop(*flow.Hop) engine.Span
	EndHop(*flow.Hop, engine.Span)
}

// Runs looks up runs and their cancellation state.
type Runs interface {
	HasID(s *flow.Step, r *backend.Record, id string) bool
	IsStored(ctx context.Context, namespace, entry string) (bool, error)
	IsCancelled(*flow.Step, *event.Event) bool
	// CancelledWaits returns the keys under which cancelled runs were waiting in joins. The result is read-only.
	CancelledWaits() map[string]bool
	// TellCancelled takes records that wait in a join. For each whose run is cancelled, it closes the callback links, notifies any
	// sender that waits for the run's answer, and records the run's end in history.
	TellCancelled(ctx context.Context, host *flow.Step, parts []*backend.Record) error
}

// Task exposes the current state of a task. This and the next three interfaces mirror the engine types of the same names.
type Task interface {
	Context() context.Context
	View() *flow.View
	Input() engine.Input
	At() engine.LegState
	SetEvent(*event.Event)
	Chain() *engine.Chain
	AwaitVersion(*flow.Step, flow.Steps) engine.Outcome
}

// TaskBudget accounts for the memory of the events that a task reads from a join.
type TaskBudget interface {
	Grow(n int64) error
	Charge(n int64)
}

// TaskWriter encodes and stores events on behalf of a task.
type TaskWriter interface {
	Payloads() *payload.Tracker
	RecordFor(*flow.Step, *event.Event, ...backend.Header) (backend.Record, *event.Event, error)
	StoreReply(s *flow.Step, e, answer *event.Event) error
}

// TaskReporter reports when events start and finish waiting in a join.
type TaskReporter interface {
	Hop(s *flow.Step, leg flow.Leg, dest string, e *event.Event) *flow.Hop
	Tell(flow.Hop)
	Joined(s *flow.Step, part *event.Event)
}

// joinTask wraps an engine task while it adds an event to a join, or combines the events that a join has collected.
type joinTask struct {
	Task
	budget    TaskBudget
	writer    TaskWriter
	reporter  TaskReporter
	recipient Recipient
	co        *Coordinator
}

// Enter checks whether the task's event, or the step's answer, must wait in a join, and sends it there. If not, it returns Undecided.
func Enter(t Task, s *flow.Step) engine.Outcome {
	if s.Join == nil && s.AnswersWithin == 0 {
		return engine.Outcome{}
	}
	var o engine.Outcome
	at := t.At()
	switch {
	case engine.OtherKey(at.Event) != nil:
		return o // skip the join: the event was signed with an unknown key, so the engine dead-letters it
	case s.Join != nil && at.Leg == flow.ToStep:
		o = enterJoin(t, s)
	case s.JoinsAnswer() && at.Leg == flow.ToReply: // a redriven dead letter already has its answer, so pass that to the join
		o = Branches{}.Answered(s, at.Event, at.Reply)
	}
	if o.Verdict == engine.Undecided && at.Leg == flow.ToStep && s.AnswersWithin > 0 && flow.ContextOf(at.Event).WasChosenAt(s) {
		return engine.EndAs(flow.Completed) // drop the event: this step already answered it, so it would loop through the Broker
	}
	return o
}

// Detour is called by the engine when a task has to deal with a join before it can go on delivering. It either adds the task's event to the
// join, or combines the events that the join has collected.
func (co *Coordinator) Detour(task Task, b TaskBudget, w TaskWriter, r TaskReporter, to Recipient, s *flow.Step) engine.Outcome {
	t := joinTask{task, b, w, r, to, co}
	var o engine.Outcome
	switch detour := t.At().Detour.(type) {
	case inboxRecord:
		in := t.Input()
		p, _ := join.PartOf(&in.Record.Record) // no check here: handIn later rejects a record that is not a join part
		if p.Role == join.RunRole && in.Record.Redelivered {
			p.Deadline = p.Since // wake the run at once, so that it can check whether a previous leader already resumed it
		}
		return detourWith(&pendingPart{Part: p, event: in.Event, host: in.UID, branches: in.Steps, inInbox: true})
	case *pendingPart:
		o = t.handIn(s, detour)
	case *lease:
		detour.holder = t
		o = t.checkKey(s, t.makeJoined(s))
	default:
		return o
	}
	o.Verdict = cmp.Or(o.Verdict, engine.Moved)
	return o
}
