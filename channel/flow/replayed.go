package flow

import "slices"

// A delivered event is retained under the number that its step had at the time, and edits do not change that number. This file
// determines which steps receive the event when it is replayed.

// First returns the first step of s's flow, or nil. That step holds the retained events of positions that the flow no longer has.
func (s *Step) First() *Step {
	if s.row == nil {
		return nil
	}
	return s.row.steps[0]
}

// LostPosition returns a placeholder Step for a position that s's flow no longer has, for use with Replayed.
func (s *Step) LostPosition(number int) *Step {
	part := s.Part
	part.Number = number
	return &Step{Subscription: &Subscription{Part: part}, row: s.row}
}

// Replayed returns the step, or nil, that receives the replay of an event retained at s under the flow version were. The steps in
// others receive it only if no other record of the same run is meant for them.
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
		case known && way.Began != "" && way.Began != order: // the event may already have passed steps that were later removed
			return nil, r.steps[:1]
		}
		return r.steps[0], nil
	case entered && s.Part.Filter && s.Part.Number == 0 && were != "" && were != r.sums:
		others = r.withoutRecords(were)
	}
	to, _ = s.StepFor(were, way)
	return to, others
}

// withoutRecords returns the branches that may have no retained events from the version were, because they are newer or their
// number was dropped since. All branches received the same events, so the first branch's records are replayed to them.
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
