package engine

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Recorder records the history of runs.
type Recorder interface {
	// Follow is called with each new table before it is used. Found is called with the names of the existing side logs.
	Follow(*flow.View)
	Found(sideLogs []string)
	// Entered is called after e is stored in c, or stored for c's Triggers. The step is nil if the event came from outside.
	Entered(from *flow.Step, c *flow.Channel, e *event.Event)
	// LetterLeft is called when a dead letter is removed from the store. The argument "kept" is the time at which it was stored.
	LetterLeft(s *flow.Step, e *event.Event, kept time.Time, how flow.Ending, at time.Time)
}

// Notes records the history of one task.
type Notes interface {
	// At reports the event's current step. It is called before each call, reply or dead letter, and possibly more often.
	At(*flow.Step, *event.Event)
	// Sent is called after each HTTP attempt by the engine or a pod.
	Sent(*flow.Hop)
	// Joined is called for each branch's event (part) when it leaves the join of s.
	Joined(s *flow.Step, part *event.Event)
	// Decided is called with each Outcome, before the task acts on it.
	Decided(*flow.Step, Outcome)
	// End blocks until the history is durable. It returns its argument, or on failure GivenBack, which leaves the record unacked.
	End(flow.Ending) flow.Ending
}

func (t *task) notesFor(s *flow.Step, e *event.Event) Notes {
	if t.hops.notes == nil && t.r.eng.hooks.Notes != nil {
		t.hops.notes = t.r.eng.hooks.Notes(Task{t}, s, e)
	}
	return t.hops.notes
}

// noteAt records in the run history that e has reached step s. It records nothing while the task is busy with a join or similar work
// (Detour is set). In that case e may not be the step's input at all, but a message for a run that already waits there.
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
	if rep.r.order != nil {
		rep.r.eng.chains.called(h, rep.in.rec.Key)
	}
	if rep.notes != nil {
		rep.notes.Sent(h)
	}
}

// endNotes flushes the task's history, and returns its argument. If the flush fails, it returns GivenBack to have the record redelivered.
func (t *task) endNotes(ending flow.Ending) flow.Ending {
	if t.hops.notes == nil {
		return ending
	}
	return t.hops.notes.End(ending)
}

func (e lettersEngine) LetterLeft(s *flow.Step, of *event.Event, kept time.Time, how flow.Ending, at time.Time) {
	e.eng.hooks.Recorder.LetterLeft(s, of, kept, how, at)
}
