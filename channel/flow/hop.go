package flow

import (
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// Observer is told of each attempt and each outcome, for metrics and traces. It is called on the
// hot path from many goroutines at once: it must be quick, must not block, and must not keep the
// values behind the pointers.
//
// A program has one Observer. It is told more if it also implements RouteObserver, EntryObserver, CircleObserver,
// RepeatObserver or ingress.Observer.
type Observer interface {
	// Hop is called after each attempt to hand an event to a step, a reply
	// address or a dead letter sink outside, and after each publish in
	// process to a channel of ours.
	Hop(h *Hop)
	// End is called when a record was settled, or given back unsettled.
	End(e *End)
}

// EntryObserver is an Observer that is also told of the events that enter channels. It is optional.
type EntryObserver interface {
	Observer
	// Entered is called for each event that enters a channel or a Broker, from outside or as an answer, stored or
	// not. Events that steps hand to one another within a pod are not seen.
	Entered(c *Channel, e *event.Event)
}

// CircleObserver is an Observer that is also told of Triggers that answer each other without end. It is optional.
type CircleObserver interface {
	Observer
	// Circled is called once for a circle, with the log of the Broker and the Triggers as "namespace/name".
	Circled(broker string, triggers []string)
}

// RepeatObserver is an Observer that is also told of posts that begin no run. It is optional.
type RepeatObserver interface {
	Observer
	// Repeated is called for each event that Dispatcher.Accept has found to be a repeat, with the time at which that began.
	Repeated(c *Channel, e *event.Event, start time.Time)
}

// RouteObserver is an Observer that is also told for which Triggers a Broker takes an event. It is optional.
type RouteObserver interface {
	Observer
	// Routed is called for each event from outside that a Broker has accepted and that is no repeat, and for each answer of a step
	// that goes to a Broker and that no Trigger wants.
	Routed(r *Route)
}

// Route is the way that a Broker has chosen for an event.
type Route struct {
	Broker *Channel
	Event  *event.Event
	// Start is when the event came, and Took how long it took to be stored.
	Start time.Time
	Took  time.Duration
	// For is as in Hop; "": no Trigger wants the event, and it is stored nowhere.
	For string
	// From is the step that has answered with the event; nil: it came from outside. FromChannel is its channel.
	From        *Subscription
	FromChannel *Channel
}

// BrokerObserver is an Observer that is also told of events which no Trigger of a Broker wants.
// It is optional.
type BrokerObserver interface {
	Observer
	// Unwanted is called for each of them. They are stored nowhere.
	Unwanted(broker *Channel)
}

// Leg is the kind of destination that an attempt was for.
type Leg uint8

// The legs of an event's way.
const (
	ToStep Leg = iota
	ToReply
	ToDeadLetter
	ToSpill
	// FromOutside is a publish of an event from ingress. Only a Span is told of it, with a Hop that
	// has no Subscription.
	FromOutside
)

func (l Leg) String() string {
	return [...]string{"step", "reply", "dead-letter", "spill", "ingress"}[l]
}

// Travel is how an event came to the place where the attempt was made.
type Travel uint8

// The ways to travel.
const (
	Stored         Travel = iota // read from the log
	ShortCircuited               // straight from the step before
	InPod                        // from the step before in the same pod
)

func (t Travel) String() string {
	return [...]string{"stored", "short-circuited", "colocated"}[t]
}

// SpillReason is why an event was given back from the middle of a chain.
type SpillReason uint8

// The reasons.
const (
	NoSpill    SpillReason = iota
	Failed                 // the step answered with another status than 2xx, or with no event
	TimedOut               // the step did not answer in time
	Refused                // the step was not listening, or hung up
	Overloaded             // the step has no place, and elsewhere it is quicker
	Checkpoint             // enough work is at risk
	TooLarge               // no room for the event, or for the step's answer: the step may have run
	Misplaced              // the pod does not have the step
	Away                   // nobody is there to run the step: it has seen nothing of the event
)

func (r SpillReason) String() string {
	return [...]string{
		"", "status", "timeout", "unreachable", "overload", "checkpoint", "too-large", "not-mine", "away",
	}[r]
}

// Hop is one attempt.
type Hop struct {
	Leg          Leg
	Travel       Travel
	Channel      *Channel
	Subscription *Subscription
	Event        *event.Event
	// Identity is that of the Step. After an edit of its flow another Subscription may have it.
	Identity string
	// Reference: the event's data was not sent, but a link to it.
	Reference bool
	// Stores: the event is published to a channel of ours, and not posted.
	Stores bool
	Start  time.Time
	Took   time.Duration
	// Attempt counts from 1, including attempts by other processes.
	Attempt int
	// Dest is the URL without its password, or "namespace/name" for a channel of ours.
	Dest   string
	Result *egress.Result
	// Method is that of a workflow's HTTP call; "" stands for POST.
	Method string
	// Task is the path of the workflow's task that has made the call or has failed, or at which the run is stored; "" for any
	// other step. Began has the tasks since the run's last hop, or is nil.
	Task  string
	Began *Trail
	// Halt is set if the hop is no attempt, but says that a workflow's run has ended or sleeps, or is StepLeftOut or WayEnded.
	Halt Halt
	// Pod ran the step, "" if it was called by its address. With a Pod, Event is the event that
	// entered the pod.
	Pod string
	// Spilled is why the event had been given back from the middle of a chain, to
	// go on here.
	Spilled SpillReason
	// Pause is how long the event waits after a failed attempt before the next one; 0 if
	// there is none.
	Pause time.Duration
	// Final: the attempt has failed, and the policy allows no other.
	Final bool
	// For names the Triggers ("namespace/name", with commas between them) that an event is stored for which a
	// Broker gets.
	// For a part of a join it is the key.
	For string
	// Late: the join is the wait for a late answer.
	Late bool
}

// IsTaskCall reports whether the hop is a call that a workflow makes. If it fails, the run may well go on.
func (h *Hop) IsTaskCall() bool { return h.Task != "" && h.Leg == ToStep && h.Halt == "" && !h.Final }

// Halt is why a workflow's run makes no more calls, for now or for good.
type Halt string

// The halts. A run that becomes a dead letter has a failed hop instead.
const (
	RunCompleted Halt = "completed"
	RunFaulted   Halt = "faulted" // by an error that it has raised, which is the Body of the hop's Result
	RunSleeps    Halt = "sleeps"  // in the hop's Task, until the DeliverAt of the hop's Event
)

// Ending is the outcome of a record.
type Ending uint8

// The endings.
const (
	Completed    Ending = iota // the last step had nothing more to say, or the Trigger was deleted
	Replied                    // the reply is at the next durable point
	DeadLettered               // the dead letter sink took it
	Dropped                    // failed for good, and no dead letter sink
	Spilled                    // stored in the middle of a chain
	Poisoned                   // not an event; nothing can be done with it
	GivenBack                  // not settled: it comes back
	SetAside                   // stored elsewhere, where it waits for its next attempt
	Kept                       // failed for good, and kept as there is no dead letter sink
	Forgotten                  // was Kept, until it was too old or there were too many
	Redriven                   // was Kept, and was sent again
	Discarded                  // was Kept, and was dropped by hand
	Unretained                 // was delivered, and could not be kept to be sent again
	Replayed                   // was delivered, and was stored for its step again
	Cancelled                  // its run is cancelled
	Repeated                   // another record stands for the same event
)

func (e Ending) String() string {
	return [...]string{
		"completed", "replied", "dead-lettered", "dropped", "spilled", "poisoned", "given-back", "set-aside", "kept", "forgotten",
		"redriven", "discarded", "unretained", "replayed", "cancelled", "repeated",
	}[e]
}

// Cause is why an event failed for good, in one word: few enough to count by.
type Cause string

// The causes; "" is for an event that did not fail.
const (
	Unreachable   Cause = "refused"      // no connection
	Late          Cause = "timeout"      // no answer in time
	Answered4xx   Cause = "answered-4xx" // this and the next: the class of the step's answer
	Answered5xx   Cause = "answered-5xx"
	AnswerTooLong Cause = "too-large"      // for the channel that the answer goes to
	PayloadLost   Cause = "payload-lost"   // the event's data is gone from its store
	StepRemoved   Cause = "step-removed"   // the flow was edited, and no longer has the step
	NotJoined     Cause = "not-joined"     // parts are missing, or it came too late for its join
	OtherKey      Cause = "other-key"      // its Context cannot be verified
	InternalError Cause = "internal-error" // a bug in Sidestep
	EndsProcess   Cause = "ends-process"   // dispatchers have died while they computed its workflow's run
	OtherCause    Cause = "other"
)

// ErrEndsProcess is the error of the cause EndsProcess.
var ErrEndsProcess = errors.New("the dispatcher has died")

// End is the end of a record's time with this process.
type End struct {
	Ending Ending
	// Log and UID are the channel, and the subscription whose group
	// delivered the record.
	Log, UID string
	// Cause is why the event failed for good, "" unless it did. Channel and Subscription then
	// identify the step that it failed at; nil if they have left the table.
	Cause        Cause
	Channel      *Channel
	Subscription *Subscription
	// For is the step that a Redriven or Discarded dead letter was for. After an edit of its flow that may be another
	// one than Subscription, or nil if the step was removed.
	For *Subscription
	// Event is the event that entered that step; nil unless it failed for good.
	Event *event.Event
	// Steps were run; Took the time since the record was received, or that a redrive took.
	Steps int
	Took  time.Duration
	// Risk is the time since the chain began: the work that a crash would have
	// repeated. Again is how many of the steps may have been run before, as
	// a process had died.
	Risk  time.Duration
	Again int
}
