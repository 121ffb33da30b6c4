package engine

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Recorder writes down what happens to runs.
type Recorder interface {
	// Follow is told of each table before anything works from it, and Found of the side logs that there are.
	Follow(*flow.View)
	Found(sideLogs []string)
	// Entered is told of an event that was stored in c, or for its Triggers. from is nil for an event from outside.
	Entered(from *flow.Step, c *flow.Channel, e *event.Event)
	// LetterLeft is told when a dead letter, which was kept at some time, is taken out of the store.
	LetterLeft(s *flow.Step, e *event.Event, kept time.Time, how flow.Ending, at time.Time)
}

// Notes follow one task.
type Notes interface {
	// At is told where the event is, at least before each leg.
	At(*flow.Step, *event.Event)
	// Sent is told of each attempt that the engine or a pod has made over HTTP.
	Sent(*flow.Hop)
	// Joined is told of each part that has left the join of s.
	Joined(s *flow.Step, part *event.Event)
	// Decided is told the outcome of each leg.
	Decided(*flow.Step, Outcome)
	// End returns when the notes are safe, so that the record may be settled, and else GivenBack.
	End(flow.Ending) flow.Ending
}

func (t *task) notesFor(s *flow.Step, e *event.Event) Notes {
	if t.hops.notes == nil && t.r.eng.hooks.Notes != nil {
		t.hops.notes = t.r.eng.hooks.Notes(Task{t}, s, e)
	}
	return t.hops.notes
}

// noteAt tells the Notes that e is at s. The event of a task on a detour may be a signal, which is no run of that flow.
func (t *task) noteAt(s *flow.Step, e *event.Event) {
	if s != nil && t.at.Detour == nil && t.notesFor(s, e) != nil {
		t.hops.notes.At(s, e)
	}
}

func (t *task) noteOutcome(s *flow.Step, o *Outcome) {
	if o.Position.Event != nil {
		t.noteAt(s, t.at.Event)
	}
	if t.hops.notes != nil {
		t.hops.notes.Decided(s, *o)
	}
}

func (rep *reporter) noteSent(h *flow.Hop) {
	if rep.notes != nil {
		rep.notes.Sent(h)
	}
}

// endNotes returns how the task ends once its Notes are safe.
func (t *task) endNotes(ending flow.Ending) flow.Ending {
	if t.hops.notes == nil {
		return ending
	}
	return t.hops.notes.End(ending)
}

func (e lettersEngine) LetterLeft(s *flow.Step, of *event.Event, kept time.Time, how flow.Ending, at time.Time) {
	e.eng.hooks.Recorder.LetterLeft(s, of, kept, how, at)
}
