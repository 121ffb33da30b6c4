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

// Replayed decides where to replay an event that step s once received, allowing for later edits to the flow. Pass the record's
// RecordedSteps and Run.Way. The first result is the step that gets the event, or nil. The steps in the second result get it only as a
// fallback, if no other event of the same run is replayed to them.
//
// Pass entered=true to replay runs from the start. Only the flow's input event is then replayed, to the steps that are now first.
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
		// We want the flow's input event. But the flow was edited during this run, so step 0 may have received another step's answer.
		// Replay this event only if the run has no better one.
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

// withoutRecords returns the branches of an edited Parallel that may have no events to replay from the given old version. Events are kept
// for replay by branch number. So a branch lacks them if it is new, or if the Parallel has shrunk and lost the branch's old number. All
// branches get the same input, so the caller can replay the events of branch 0 to them.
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
