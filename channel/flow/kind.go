package flow

import "github.com/sidestep-dev/sidestep/channel/egress"

// Kind is the type of a step. channel/dispatcher.go maps each kind to its implementation.
type Kind string

// The kinds implied by a Subscription's Subscriber, Calls and Workflow fields.
const (
	CallsURL     Kind = "url"      // the event is sent to Subscriber
	CallsFlow    Kind = "flow"     // the event enters a nested flow, whose answer becomes the step's answer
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

// Ability is an optimization that a step may allow. Without any, an event is stored completely in the step's own log and then
// processed by the dispatcher, which works for every step.
type Ability uint8

// The values of Ability.
const (
	// SkipLog: the step may get an event that is not in its own log.
	SkipLog Ability = iota
	// RunInPod: a pod may run the step together with others.
	RunInPod
	// TakeFromMemory: the step may get a large event straight from memory, without its data going to the payload store first.
	TakeFromMemory
	// ReadEarly: the step may start reading an event that is still arriving, and that may be cut off.
	ReadEarly
	// AnswerEarly: the step's answer may be streamed to the next step before the whole answer has arrived.
	AnswerEarly
	// BeginEarly lets the step receive an incoming event while that event is still being written to the log.
	BeginEarly
	// RunUnrecorded is BeginEarly for later steps: they too may run while the incoming event is still being written to the log.
	RunUnrecorded
)

// Can reports whether the step's configuration allows an optimization. Kinds not listed here allow none.
func (s *Step) Can(a Ability) bool {
	switch s.Kind {
	case CallsURL:
		switch a {
		case SkipLog:
			return s.aloneOnLog()
		case RunInPod: // exclude steps with rate or concurrency limits, which only the dispatcher enforces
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
	case RunsWorkflow: // a workflow may start its calls before the record is written, but never skips its log
		return a == BeginEarly && s.aloneOnLog() || a == RunUnrecorded && !s.StoppedHere()
	case PassesOn:
		return a == SkipLog && s.aloneOnLog() || a == RunUnrecorded && !s.StoppedHere() && s.Join == nil
	}
	return false
}

// aloneOnLog reports whether an event may go straight to s, without being stored in s's log first. The log is needed to keep events in
// order, and to serve other subscribers. An at-most-once step needs it, or a redelivery to an earlier step would call s again. Joins and
// callbacks need it because they derive their keys from the stored record.
func (s *Step) aloneOnLog() bool {
	return len(s.Channel.Subscriptions) == 1 && !s.Channel.Ordered && !s.Unrepeatable && s.AnswersWithin == 0 && !s.StoppedHere() &&
		(s.Join == nil || s.IsBranch())
}

// CanSkipLog reports whether a step may process an event that is not in its own log.
//
// Deprecated: use Can(SkipLog).
func (s *Step) CanSkipLog() bool { return s.Can(SkipLog) }

// Destination returns the address to report in the step's dead letters: the subscriber's URL, or else the channel's.
func (s *Step) Destination() string {
	if s.Kind == CallsURL {
		return s.Subscriber.Destination()
	}
	return s.Channel.URL
}
