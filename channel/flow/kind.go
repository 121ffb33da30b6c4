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

// Ability is an optimization that a step may allow. The unoptimized path works for every step: the whole event is stored in the step's log,
// and then the dispatcher reads and delivers it.
type Ability uint8

// The values of Ability.
const (
	// SkipLog: an event may be passed straight to the step, without being written to the step's log first.
	SkipLog Ability = iota
	// RunInPod: our sidecar may call the step and its neighbors in the same pod, without returning to the dispatcher between them.
	RunInPod
	// TakeFromMemory: the data of a large event need not be written to the payload store before it is sent to the step.
	TakeFromMemory
	// ReadEarly: the step may start reading an event that is still arriving, and that may be cut off.
	ReadEarly
	// AnswerEarly: the step's answer may be streamed to the next step before the whole answer has arrived.
	AnswerEarly
	// BeginEarly lets the step receive an incoming event while that event is still being written to the log.
	BeginEarly
	// RunUnrecorded: the step may run after an earlier step has answered, even if the flow's incoming event is still being written to the
	// log.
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

// aloneOnLog reports whether an event may go straight to s, without being stored in s's log first. The log is needed:
//
//   - if other subscribers read it too, or if events must stay in order (but see followsInOrder)
//   - for an at-most-once step, which a redelivery to an earlier step would otherwise call again
//   - for joins and callbacks, whose keys are derived from the stored record
func (s *Step) aloneOnLog() bool { return !s.Channel.Ordered && s.needsNoRecord() }

func (s *Step) needsNoRecord() bool {
	return len(s.Channel.Subscriptions) == 1 && !s.Unrepeatable && s.AnswersWithin == 0 && !s.StoppedHere() && (s.Join == nil || s.IsBranch())
}

// followsInOrder reports whether s may skip its Ordered log for answers of the given step, while no earlier event of their key is in that
// log. The engine can tell only for neighbours in a Sequence whose partitions match, and whose answers no other process stores.
func (s *Step) followsInOrder(before *Step) bool {
	for _, one := range [...]*Step{before, s} {
		if !one.Channel.Ordered || one.Kind != CallsURL || one.AnswersWithin > 0 || one.Join != nil || one.Part.Parallel || one.Removed() {
			return false
		}
	}
	return s.needsNoRecord() && s.Part.Flow != "" && s.Part.Flow == before.Part.Flow && s.Part.Number == before.Part.Number+1 &&
		max(s.Channel.Partitions, 1) == max(before.Channel.Partitions, 1)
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
