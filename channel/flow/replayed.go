package flow

import "slices"

// A delivered event is retained under the number that its step had at the time, and edits do not change that number. This file
// determines which steps receive the event when it is replayed.

// First returns the first step of s's flow, or nil. If the flow is shortened, the first step inherits the events that were kept
// for replay under the step numbers that no longer exist.
func (s *Step) First() *Step {
	if s.row == nil {
		return nil
	}
	return s.row.steps[0]
}

// LostPosition returns a placeholder for a step number that s's flow no longer has. Call Replayed on the placeholder to route the events
// that were retained under that number.
func (s *Step) LostPosition(number int) *Step {
	part := s.Part
	part.Number = number
	return &Step{Subscription: &Subscription{Part: part}, row: s.row}
}

// Replayed returns the step to which an event retained at s is replayed, or nil. The Steps argument lists the flow's steps when
// the event was stored. The second result lists fallback steps, which get the event only if its run has no other record for them.
//
// If entered is set, only the event that entered the flow is replayed, to the steps that the flow now begins with.
func (s *Step) Replayed(were Steps, way Way, entered bool) (to *Step, others []*Step) {
	r := s.row
	switch {
	case r == nil || r.sums == "":
		return s, nil
	case entered && !r.parallel:
		order, i, known := r.locate(s, were, way)
		switch {
		case known && i > 0, !known && s.Part.Number > 0, r.steps[0] == nil:
			return nil, nil
		// The flow changed while the event was in flight, so this may not be the run's first event. Replay the event only as a
		// fallback.
		case known && way.Began != "" && way.Began != order:
			return nil, r.steps[:1]
		}
		return r.steps[0], nil
	case entered && s.Part.Filter && s.Part.Number == 0 && were != "" && were != r.sums:
		others = r.withoutRecords(were)
	}
	to, _ = s.StepFor(were, way)
	return to, others
}

// withoutRecords returns the branches that may have no retained events from the given flow version. Either the branch was added later, or
// an edit shortened the Parallel and removed the branch's position. A replay sends these branches the first branch's events, since all
// branches receive the same input.
func (r *row) withoutRecords(were Steps) (all []*Step) {
	lasting := min(were.Len(), r.sums.Len())
	for _, v := range r.between(were, r.sums) {
		lasting = min(lasting, v.Steps.Len())
	}
	served := numbersOf(r.fates(were, r.sums)[:lasting])
	for n, s := range r.steps {
		if s != nil && !slices.Contains(served, n) {
			all = append(all, s)
		}
	}
	return all
}
