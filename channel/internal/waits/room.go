package waits

import (
	"cmp"
	"context"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/limits"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
)

// Room has the waits of one process. It implements engine.Waits.
type Room struct {
	*engine.Parts
	Engine Engine
	Runs   Runs
	Limits *limits.Room

	terms   terms
	inboxes inboxIndexes
	ages    journalAges
}

// Engine has the inboxes read.
type Engine interface {
	HasInbox(uid string) (has, unknown bool)
	ReadSides(names ...string)
}

// Runs knows the names of runs, and which are cancelled.
type Runs interface {
	HasID(s *flow.Step, r *backend.Record, id string) bool
	IsStored(ctx context.Context, namespace, entry string) (bool, error)
	IsCancelled(*flow.Step, *event.Event) bool
	// CancelledWaits returns the keys of the waits of cancelled runs. Nobody changes the result.
	CancelledWaits() map[string]bool
	// TellCancelled tells the links and callers of those parts of a wait that are of cancelled runs.
	TellCancelled(ctx context.Context, host *flow.Step, parts []*backend.Record) error
}

// Task is what the room needs of a task of the engine, which describes the methods.
type Task interface {
	// Where it stands.
	Context() context.Context
	View() *flow.View
	Input() engine.Input
	At() engine.LegState
	SetEvent(*event.Event)
	Chain() *engine.Chain

	// Memory for parts.
	Grow(n int64) error
	Charge(n int64)

	// Storing them.
	Payloads() *payload.Tracker
	RecordFor(*flow.Step, *event.Event, ...backend.Header) (backend.Record, *event.Event, error)
	StoreReply(s *flow.Step, e, answer *event.Event) error

	// Telling the Observer.
	Hop(s *flow.Step, leg flow.Leg, dest string, e *event.Event) *flow.Hop
	Tell(flow.Hop)
	Joined(s *flow.Step, part *event.Event)
}

// visit is a task while it works in this room.
type visit struct {
	Task
	room      *Room
	recipient Recipient // nil unless it is on a detour
}

// Enter is asked before a leg without a detour. It is Undecided unless the event, or its answer, is a part of a join.
func (room *Room) Enter(t Task, s *flow.Step) engine.Outcome {
	if s.Join == nil && s.AnswersWithin == 0 {
		return engine.Outcome{}
	}
	var o engine.Outcome
	at := t.At()
	switch {
	case engine.OtherKey(at.Event) != nil:
		return o // its tickets cannot be read, and the engine makes a dead letter of it
	case s.Join != nil && at.Leg == flow.ToStep:
		o = visit{Task: t, room: room}.enterJoin(s)
	case s.JoinsAnswer() && at.Leg == flow.ToReply: // a late answer that was kept with its dead letter
		o = room.BranchAnswered(s, at.Event, at.Reply)
	}
	if o.Verdict == engine.Undecided && at.Leg == flow.ToStep && s.AnswersWithin > 0 && flow.ContextOf(at.Event).WasChosenAt(s) {
		return engine.EndAs(flow.Completed) // it has come back from the Broker with its choice, and the filter still matches
	}
	return o
}

// Detour does the work of the task's detour.
func (room *Room) Detour(task Task, to Recipient, s *flow.Step) engine.Outcome {
	t := visit{task, room, to}
	var o engine.Outcome
	switch detour := t.At().Detour.(type) {
	case inboxRecord:
		in := t.Input()
		p, _ := join.PartOf(&in.Record.Record) // handIn refuses a record that is no part
		if p.Role == join.RunRole && in.Record.Redelivered {
			p.Deadline = p.Since // a former leader may have gone on with this run, which finds that out when it wakes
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
