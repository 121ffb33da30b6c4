package flow

// BehindApproval reports whether c follows a step of its flow that may wait for a late answer. An event that is posted to c
// would skip that step.
func (v *View) BehindApproval(c *Channel) bool { return v.behindApproval[c] }

// findApprovals leaves out a channel that its own flow posts to by HTTP, as under an EventPolicy with filters.
func (v *View) findApprovals() {
	v.behindApproval = make(map[*Channel]bool)
	for _, s := range v.steps {
		if !v.mayAnswerLate(s, nil) {
			continue
		}
		for next := v.nextInFlow(s); next != nil && !v.behindApproval[next.Channel]; next = v.nextInFlow(next) {
			v.behindApproval[next.Channel] = true
		}
	}
}

// nextInFlow returns the step of the same Sequence or branch that gets the answers of s in process, or nil.
func (v *View) nextInFlow(s *Step) *Step {
	if c := s.ReplyChannel; c != nil && c.Namespace == s.Channel.Namespace && !c.Entrance() {
		for _, next := range c.Subscriptions {
			if next.Part.Flow == s.Part.Flow && s.Part.Flow != "" {
				return v.steps[next.UID]
			}
		}
	}
	return nil
}

// mayAnswerLate also looks into the flows that s awaits. Any workflow may wait. seen ends circles.
func (v *View) mayAnswerLate(s *Step, seen map[*Step]bool) bool {
	if s.Kind != CallsFlow {
		return s.AnswersWithin > 0 || s.Workflow != nil
	}
	if seen == nil {
		seen = make(map[*Step]bool)
	}
	for _, first := range v.ByLog(s.Calls).Subscriptions {
		for inner := v.steps[first.UID]; inner != nil && !seen[inner]; inner = v.nextInFlow(inner) {
			if seen[inner] = true; v.mayAnswerLate(inner, seen) {
				return true
			}
		}
	}
	return false
}
