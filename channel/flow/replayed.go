package flow

import "slices"

// This file decides which steps receive a replayed event. Events are kept for replay under their step's number at delivery time, and after
// a flow edit that number may belong to another step.

// First returns the first step of s's flow, or nil. Delivered events are kept for replay by step number. When a flow gets shorter, its
// first step takes over the events kept under the numbers that no longer exist.
func (s *Step) First() *Step {
	if s.row == nil {
		return nil
	}
	return s.row.steps[0]
}

// LostPosition returns a placeholder for a step number that s's flow no longer has, because the flow got shorter. Events may still be kept
// for replay under that number. Call Replayed on the placeholder to find the step that gets them now.
func (s *Step) LostPosition(number int) *Step {
	part := s.Part
	part.Number = number
	return &Step{Subscription: &Subscription{Part: part}, row: s.row}
}

// Replayed returns the step that should get the replay of an event that s once received, or nil. Pass the record's RecordedSteps and
// Run.Way. The steps in the second result should get the event too, but only if its run has no other event to replay to them.
//
// Set entered to replay runs from the start. Only the event that entered the flow is then replayed, to the steps that are now first.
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
		// The flow was edited during this run. Although step 0 received this event, it may be another step's answer and not the flow's
		// input. Use it only as a fallback.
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

// withoutRecords is for replaying the events of an older version of a Parallel. It returns the branches that may have no copy of those
// events: branches added since, and branches whose old number vanished when the Parallel got shorter. All branches get the same input, so
// these can use the copies of branch 0.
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
