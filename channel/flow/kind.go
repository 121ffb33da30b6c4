package flow

import "github.com/sidestep-dev/sidestep/channel/egress"

// Kind is what a step is. The work of each kind is listed in dispatcher.go of package channel.
type Kind string

// The kinds that follow from a Subscription's Subscriber, Calls and Workflow.
const (
	CallsURL     Kind = "url"      // the event is sent to Subscriber
	CallsFlow    Kind = "flow"     // the event enters another flow, whose answer is the step's
	RunsWorkflow Kind = "workflow" // the event starts a run of Workflow, whose output is the answer
	PassesOn     Kind = "pass-on"  // there is nothing to call: the event is its own answer
)

func (s *Subscription) kind() Kind {
	switch {
	case s.Builtin != "":
		return s.Builtin
	case s.Workflow != nil:
		return RunsWorkflow
	case s.Calls != "":
		return CallsFlow
	case s.Subscriber != nil:
		return CallsURL
	}
	return PassesOn
}

// Ability is a short cut that a step may allow. An event takes the long way at any step: stored in the step's
// own log, whole, and worked on by the dispatcher.
type Ability uint8

// The abilities.
const (
	// SkipLog: the step may get an event that is not in its own log.
	SkipLog Ability = iota
	// RunInPod: a pod may run the step together with others.
	RunInPod
	// TakeFromMemory: the step may get a large event that is not in the payload store.
	TakeFromMemory
	// ReadEarly: the step may get the beginning of an event that may never become complete.
	ReadEarly
	// AnswerEarly: the next step may read the step's answer while that comes.
	AnswerEarly
	// BeginEarly: a chain may begin at the step while its record is being written.
	BeginEarly
	// RunUnrecorded: a chain may pass the step while its record is being written.
	RunUnrecorded
)

// Can reports whether the step has an ability, as far as the table decides. A kind that is not named here has none.
func (s *Step) Can(a Ability) bool {
	switch s.Kind {
	case CallsURL:
		switch a {
		case SkipLog:
			return s.aloneOnLog()
		case RunInPod: // a limit is counted by the dispatcher
			return !s.Apart() && !s.Limited()
		case TakeFromMemory:
			return !s.Subscriber.Reference
		case ReadEarly:
			return s.Can(AnswerEarly) && s.Can(TakeFromMemory) && s.Subscriber.Early == egress.EarlyAlways &&
				s.Policy.Format == egress.Binary && !s.Limited() && !s.StoppedHere()
		case AnswerEarly:
			return !s.Apart() && s.Join == nil
		case BeginEarly:
			return s.aloneOnLog() && !s.Limited()
		case RunUnrecorded:
			return !s.StoppedHere() && s.Join == nil
		}
	case CallsFlow:
		return a == SkipLog && s.aloneOnLog()
	case RunsWorkflow: // only its calls go ahead of the record
		return a == BeginEarly && s.aloneOnLog() || a == RunUnrecorded && !s.StoppedHere()
	case PassesOn:
		return a == SkipLog && s.aloneOnLog() || a == RunUnrecorded && !s.StoppedHere() && s.Join == nil
	}
	return false
}

// aloneOnLog reports whether nothing depends on the step's log having each event. Other subscriptions do, and so does
// an order. A step that must not run twice would run again whenever another step's record comes back. The entrance of
// a join, and a step that answers late, make their keys from the record.
func (s *Step) aloneOnLog() bool {
	return len(s.Channel.Subscriptions) == 1 && !s.Channel.Ordered && !s.Unrepeatable && s.AnswersWithin == 0 && !s.StoppedHere() &&
		(s.Join == nil || s.IsBranch())
}

// CanSkipLog reports whether a step may process an event that is not in its own log.
//
// Deprecated: use Can(SkipLog).
func (s *Step) CanSkipLog() bool { return s.Can(SkipLog) }

// Destination returns the address that a dead letter of the step names: the subscriber's, or else the channel's.
func (s *Step) Destination() string {
	if s.Kind == CallsURL {
		return s.Subscriber.Destination()
	}
	return s.Channel.URL
}
