package flow

// BehindApproval reports whether an earlier step of c's flow may wait for a callback, such as a person's approval. Posting an
// event directly to c would bypass that step.
func (v *View) BehindApproval(c *Channel) bool { return v.behindApproval[c] }

// HasApproval reports whether any of the Broker's Triggers may wait for a callback, such as a person's approval. The decision travels in
// the event's "answer" attribute. Such a Broker strips that attribute from incoming events, so that a sender cannot fake an approval.
func (b *Broker) HasApproval() bool { return b.hasApproval }

// IsApproval reports whether s, or a step in a flow that s calls, answers by callback. Such a step is trusted to put a decision, such as a
// person's approval, in the event's "answer" attribute.
func (v *View) IsApproval(s *Step) bool {
	return v.reaches(s, nil, func(s *Step) bool { return s.AnswersWithin > 0 })
}

// mayAnswerLate reports whether s may answer by callback. Every workflow counts, since any of its calls may wait for one.
func mayAnswerLate(s *Step) bool { return s.AnswersWithin > 0 || s.Workflow != nil }

func (v *View) findApprovals() {
	v.behindApproval = make(map[*Channel]bool)
	for _, s := range v.steps {
		if !v.reaches(s, nil, mayAnswerLate) {
			continue
		}
		if t := s.Channel.Trigger; t != nil && v.Broker(t.Broker) != nil && s.Workflow == nil {
			v.Broker(t.Broker).hasApproval = true
		}
		for next := v.nextInFlow(s); next != nil && !v.behindApproval[next.Channel]; next = v.nextInFlow(next) {
			v.behindApproval[next.Channel] = true
		}
	}
}

// nextInFlow returns the step in the same Sequence or branch that receives the answers of s, or nil. It also finds that step when the
// answers take a detour over HTTP, which they do when an EventPolicy's filters must be checked.
func (v *View) nextInFlow(s *Step) *Step {
	if s.RepliesOverHTTP() {
		return s.Successor()
	}
	if s.Part.Filter && s.Reply != nil && s.Reply.Channel == "" {
		if branches := v.rows[rowKey{namespace: s.Namespace, flow: s.Part.Flow}]; branches != nil && s.Part.Number < len(branches.steps) {
			return branches.steps[s.Part.Number]
		}
	}
	if c := s.ReplyChannel; c != nil && c.Namespace == s.Channel.Namespace && !c.Entrance() {
		for _, next := range c.Subscriptions {
			if next.Part.Flow == s.Part.Flow && s.Part.Flow != "" {
				return v.steps[next.UID]
			}
		}
	}
	return nil
}

// reaches reports whether the predicate is true of s, or of any step in a flow that s calls. The seen map guards against cycles.
func (v *View) reaches(s *Step, seen map[*Step]bool, wanted func(*Step) bool) bool {
	if s.Kind != CallsFlow || v.ByLog(s.Calls) == nil {
		return wanted(s)
	}
	if seen == nil {
		seen = make(map[*Step]bool)
	}
	for _, first := range v.ByLog(s.Calls).Subscriptions {
		for inner := v.steps[first.UID]; inner != nil && !seen[inner]; inner = v.nextInFlow(inner) {
			if seen[inner] = true; v.reaches(inner, seen, wanted) {
				return true
			}
		}
	}
	return false
}
