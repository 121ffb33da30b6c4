package join

import (
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Survey works out which events still wait in a join's log, without opening the log as a Journal. Read the log in order, and pass every
// record to SeeMark. Also pass the parts that you care about to SeePart. The zero value is ready to use.
type Survey struct {
	parts map[Key][]ID
	ended map[ref]struct{}
}

// SeeMark reports whether r is a marker (a record that lists consumed parts). If so, it remembers those parts.
func (s *Survey) SeeMark(r *backend.Record) bool {
	k, ids, ok := parseMarker(r)
	if ok && s.ended == nil {
		s.ended = make(map[ref]struct{})
	}
	for _, id := range ids {
		s.ended[ref{k, id}] = struct{}{}
	}
	return ok
}

// SeePart remembers p. For callers that count waiting runs, it reports whether p adds one to the count. For example, three branch answers
// in one join of a Parallel belong to the same run, so only the first returns true.
func (s *Survey) SeePart(p *Part) bool {
	if s.parts == nil {
		s.parts = make(map[Key][]ID)
	}
	before := s.parts[p.Key]
	if p.IsAnswer() || p.Role == AnswerRole || p.Role == LetterRole || slices.Contains(before, p.ID) {
		return false
	}
	s.parts[p.Key] = append(before, p.ID)
	return !p.ID.once() || len(before) == 0
}

// Waits reports whether p is still waiting to be joined, judging by the records passed to SeeMark so far.
func (s *Survey) Waits(p *Part) bool {
	_, ended := s.ended[ref{p.Key, p.ID}]
	return !ended
}

// Missing returns the indexes of the branches or event types that p's join still waits for.
func (s *Survey) Missing(p *Part) (slots []int) {
	for slot := range p.ID.Slots() {
		if !slices.ContainsFunc(s.parts[p.Key], func(id ID) bool { return id.Slot() == slot && s.Waits(&Part{Key: p.Key, ID: id}) }) {
			slots = append(slots, slot)
		}
	}
	return slots
}

// AwaitsAnswer reports whether p is a waiting workflow run, or an event that waits for its step's callback.
func (p *Part) AwaitsAnswer() bool { return p.ID == acceptedID || p.Role == RunRole }

// IsOfOneRun reports whether all inputs of p's join stem from the same original event. That is true for a Parallel's branches and for a
// step's callback, but not for the events that a Trigger joins.
func (p *Part) IsOfOneRun() bool { return p.ID.once() }
