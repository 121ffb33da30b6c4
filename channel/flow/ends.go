package flow

import "strconv"

// A client may wait for a flow's answer. To find that answer, we follow the client's event from step to step until the path ends or fans
// out:
//
//	POST --> [channel] --> step --> [channel] --> last step --> reply address
//	                                                  '--> the waiting client

// Answers reports whether an event in the channel leads to a single answer for a caller. This is false for a Broker, whose
// Triggers may keep answering each other. It is also false for a channel with several subscriptions, unless their answers are
// joined.
func (c *Channel) Answers() bool {
	return !c.Broker && (len(c.Subscriptions) == 1 || c.Join != nil && len(c.Subscriptions) > 0 && c.Subscriptions[0].Part.Filter)
}

// Last reports whether s produces the flow's final answer, the one that a waiting client receives. Normally that is a Sequence's last step.
// If that step just forwards the event to another Sequence, the answer comes from there.
//
// A step also counts as last if we cannot follow its answer any further: when it goes to a URL, a Broker or a channel that fans out.
func (s *Step) Last() bool {
	switch {
	case s.Join != nil && s.Part.Parallel:
		// This Parallel merges the answers of its branches into the final answer, so every branch counts as last. A filter normally does
		// not, because its branch comes next. But if it sends the event to a Broker or to another namespace, we follow the event no
		// further.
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

// HandsOver reports whether this Sequence step just forwards events to another flow, without waiting for an answer. It also returns the
// Sequence's following step, if any.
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
