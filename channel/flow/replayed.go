package flow

import "slices"

// This file decides which steps receive a replayed event. Events are kept for replay under their step's number at delivery time, and after
// a flow edit that number may belong to another step.

// First returns the first step of s's flow, or nil. When a flow is shortened, that step takes over the events that the removed positions
// kept for replay.
func (s *Step) First() *Step {
	if s.row == nil {
		return nil
	}
	return s.row.steps[0]
}

// LostPosition returns a placeholder step for a position that vanished when the flow was shortened. Events kept for replay may still refer
// to that position. Call Replayed on the placeholder to find where they go now.
func (s *Step) LostPosition(number int) *Step {
	part := s.Part
	part.Number = number
	return &Step{Subscription: &Subscription{Part: part}, row: s.row}
}

// Replayed decides where to replay an event that s once received, given the flow versions stored with the event. It returns the step (or
// nil), plus fallback steps that get the event only if the run has no other event for them. Pass entered=true to replay from the flow's
// start: only the event that entered the flow is then sent, to the current first steps.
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
		// The flow was edited during this run, so an event stored at step 0 may not be the event that entered the flow. Replay it only if
		// the run has no better candidate.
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

// withoutRecords returns the Parallel's branches that may have no events of their own to replay from the given flow version. They were
// added later, or lost their position when the Parallel was shortened. They get the first branch's events instead, since all branches have
// the same input.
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
