package flow

import "strconv"

// A caller that waits for a flow's answer follows its event for as long as the path does not fan out:
//
//	POST --> [channel] --> step --> [channel] --> last step --> reply
//	                                                  '--> the caller

// Answers reports whether an event in the channel leads to a single answer for a caller. This is false for a Broker, whose
// Triggers may keep answering each other. It is also false for a channel with several subscriptions, unless their answers are
// joined.
func (c *Channel) Answers() bool {
	return !c.Broker && (len(c.Subscriptions) == 1 || c.Join != nil && len(c.Subscriptions) > 0 && c.Subscriptions[0].Part.Filter)
}

// Last reports whether the answer of s is the flow's final answer, which a waiting client receives. That is the case if s ends its
// Sequence, or if no single answer can come back from s's reply address, as with a URL or a Broker. If the last step is itself a Sequence,
// that inner Sequence gives the final answer.
func (s *Step) Last() bool {
	switch {
	case s.Join != nil && s.Part.Parallel:
		// In a Parallel with a join, each branch counts as last, because only the merged event continues. A branch's filter counts as last
		// only if it replies to a Broker or to another namespace.
		return s.IsBranch() || s.ReplyBroker != nil || s.ReplyChannel != nil && s.ReplyChannel.Namespace != s.Channel.Namespace
	case s.RepliesOverHTTP(), s.awaitsSuccessor():
		return false
	case s.ReplyChannel == nil || !s.ReplyChannel.Answers() || s.ReplyChannel.NoAnswers && s.exit != "":
		return true
	}
	return !s.PassesOn() && s.inSequence() && !s.hasSuccessor()
}

// RepliesOverHTTP reports whether the answer of s reaches the next step of its Sequence through an HTTP request to a dispatcher.
// This happens when an EventPolicy must be checked.
func (s *Step) RepliesOverHTTP() bool {
	return s.Reply != nil && s.Reply.Channel == "" && s.inSequence() && s.hasSuccessor()
}

// awaitsSuccessor reports whether the Sequence of s has a next channel whose step is not in the table yet.
func (s *Step) awaitsSuccessor() bool {
	next := s.ReplyChannel
	return next != nil && next.Refuses != "" && s.inSequence() && next.Name == s.Part.Flow+"-"+strconv.Itoa(s.Part.Number+1)
}

// HandsOver reports whether s, a step of a Sequence, gives its events to another flow without waiting for the answer.
// next is the step after it, if there is one.
func (s *Step) HandsOver() (next *Step, is bool) {
	if !s.inSequence() || s.Kind != PassesOn || s.ReplyChannel == nil {
		return nil, false
	}
	next = s.Successor()
	return next, next == nil || next.Channel != s.ReplyChannel
}

// Successor returns the step after s in its Sequence, or nil.
func (s *Step) Successor() *Step {
	if !s.inSequence() || !s.hasSuccessor() {
		return nil
	}
	return s.row.steps[s.Part.Number+1]
}

func (s *Step) inSequence() bool { return s.inFlow() && !s.Part.Parallel }

func (s *Step) hasSuccessor() bool { return s.Part.Number+1 < len(s.row.steps) }
