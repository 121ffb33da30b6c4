package flow

import "slices"

// A delivered event is retained at the number that its step had then, and keeps that number through edits. This file says which
// steps get it when it is replayed.

// First returns the first step of the flow of s, which keeps the retained events of lost positions. It may be nil.
func (s *Step) First() *Step {
	if s.row == nil {
		return nil
	}
	return s.row.steps[0]
}

// LostPosition returns a stand-in for a position that the flow of s has had, on which Replayed can be called.
func (s *Step) LostPosition(number int) *Step {
	part := s.Part
	part.Number = number
	return &Step{Subscription: &Subscription{Part: part}, row: s.row}
}

// Replayed returns the step that gets an event which was retained at s, when the flow's steps were as given; nil if none does.
// The others get it only if no other record of its run is for them.
//
// With entered, the event is wanted as it entered the flow, and for the steps that the flow begins with now.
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
		case known && way.Began != "" && way.Began != order: // it may have passed steps that this order has lost
			return nil, r.steps[:1]
		}
		return r.steps[0], nil
	case entered && s.Part.Filter && s.Part.Number == 0 && were != "" && were != r.sums:
		others = r.withoutRecords(were)
	}
	to, _ = s.StepFor(were, way)
	return to, others
}

// withoutRecords returns the branches that may have retained nothing of a version: they are newer, or had a number that the
// Parallel has lost since. All branches have got the same events, so the records of the first stand in.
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
