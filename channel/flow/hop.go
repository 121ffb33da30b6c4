package flow

import (
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// Observer is notified of each attempt and each outcome, for metrics and traces. It is called concurrently on the hot path, so it
// must be fast, must not block, and must not retain its pointer arguments.
//
// A program has one Observer. To receive more notifications, it can also implement RouteObserver, EntryObserver, CircleObserver,
// RepeatObserver or ingress.Observer.
type Observer interface {
	// Hop is called after each attempt to send an event to a step, a reply address or an external dead letter sink, and after
	// each in-process publish to one of our channels.
	Hop(h *Hop)
	// End is called when a record has been acked or returned to the broker.
	End(e *End)
}

// EntryObserver is an optional extension of Observer that is notified of events entering channels.
type EntryObserver interface {
	Observer
	// Entered is called for each event that enters a channel or a Broker, from outside or as an answer, stored or
	// not. Events that steps hand to one another within a pod are not seen.
	Entered(c *Channel, e *event.Event)
}

// CircleObserver is an optional extension of Observer that is notified of Triggers that answer each other in an endless loop.
type CircleObserver interface {
	Observer
	// Circled is called once per loop, with the Broker's log name and the Triggers as "namespace/name".
	Circled(broker string, triggers []string)
}

// RepeatObserver is an optional extension of Observer that is notified of duplicate events.
type RepeatObserver interface {
	Observer
	// Repeated is called for each event that Dispatcher.Accept detects as a duplicate. start is when Accept began.
	Repeated(c *Channel, e *event.Event, start time.Time)
}

// RouteObserver is an optional extension of Observer that is notified of a Broker's routing decisions.
type RouteObserver interface {
	Observer
	// Routed is called for each external event that a Broker accepts, except duplicates. It is also called when a step's answer
	// reaches a Broker and matches no Trigger.
	Routed(r *Route)
}

// Route describes how a Broker routed an event.
type Route struct {
	Broker *Channel
	Event  *event.Event
	// Start is when the event arrived. Took is how long storing it took.
	Start time.Time
	Took  time.Duration
	// For lists the matching Triggers, as comma-separated "namespace/name". If none matched, the event was not stored.
	For string
	// From is the step that produced the event, and FromChannel is that step's channel. Both are nil for an external event.
	From        *Subscription
	FromChannel *Channel
}

// BrokerObserver is an optional extension of Observer that is notified of events that match no Trigger.
type BrokerObserver interface {
	Observer
	// Unwanted is called for each event that matches none of the Broker's Triggers. Such events are not stored.
	Unwanted(broker *Channel)
}

// Leg is the kind of destination that an attempt was for.
type Leg uint8

// The values of Leg.
const (
	ToStep Leg = iota
	ToReply
	ToDeadLetter
	ToSpill
	// FromOutside is the write of an incoming event to its first log. Its Hop has no Subscription, and is reported only for tracing.
	FromOutside
)

func (l Leg) String() string {
	return [...]string{"step", "reply", "dead-letter", "spill", "ingress"}[l]
}

// Travel describes how an event reached the step at which an attempt was made.
type Travel uint8

// The values of Travel.
const (
	Stored         Travel = iota // read from the log
	ShortCircuited               // passed directly from the previous step
	InPod                        // passed from the previous step within the same pod
)

func (t Travel) String() string {
	return [...]string{"stored", "short-circuited", "colocated"}[t]
}

// SpillReason is why a pod or dispatcher stopped passing an event directly from step to step.
type SpillReason uint8

// The values of SpillReason.
const (
	NoSpill    SpillReason = iota
	Failed                 // the step returned a status other than 2xx, or an invalid event
	TimedOut               // the step did not answer in time
	Refused                // the step was not listening, or hung up
	Overloaded             // the step has no free slot, and another instance would be faster
	Checkpoint             // too much work has been done since the event was last stored
	TooLarge               // the event or the step's answer is too large; the step may have run
	Misplaced              // the pod does not have the step
	Away                   // nothing is available to run the step, so it has not seen the event
)

func (r SpillReason) String() string {
	return [...]string{
		"", "status", "timeout", "unreachable", "overload", "checkpoint", "too-large", "not-mine", "away",
	}[r]
}

// Hop describes one attempt to deliver or publish an event.
type Hop struct {
	Leg          Leg
	Travel       Travel
	Channel      *Channel
	Subscription *Subscription
	Event        *event.Event
	// Identity identifies the step that the event is meant for. After a flow edit, that may not be the step in the Subscription field.
	Identity string
	// Reference is true if a link to the event's data was sent instead of the data.
	Reference bool
	// Stores is true if the event was published to one of our channels rather than sent over HTTP.
	Stores bool
	Start  time.Time
	Took   time.Duration
	// ColdStart is the part of Took spent waiting for a pod to start.
	ColdStart time.Duration
	// Attempt counts from 1, including attempts by other processes.
	Attempt int
	// Dest is the URL without its password, or "namespace/name" for a channel of ours.
	Dest   string
	Result *egress.Result
	// Method is the HTTP method of a workflow's call. "" means POST.
	Method string
	// Task is the path of the workflow task that this Hop is about, or "" outside workflows. Began lists the tasks started since
	// the run's previous Hop, and may be nil.
	Task  string
	Began *Trail
	// Halt is empty for a delivery attempt. If it is set, the Hop reports something else, such as a workflow run ending or a removed step
	// being skipped.
	Halt Halt
	// Pod is the pod whose sidecar ran the step, or "" if the step was called at its URL. A sidecar may run several steps in a row.
	// Hop.Event is then the input of the first of them, and not necessarily of this step.
	Pod string
	// Spilled is why direct step-to-step delivery was interrupted just before this attempt, if it was.
	Spilled SpillReason
	// Pause is how long the event waits between this failed attempt and the next, or 0 if it does not wait.
	Pause time.Duration
	// Final is true if the attempt failed and the policy allows no more retries.
	Final bool
	// For names the recipients of a stored event. If a Broker stored it, For lists the matching Triggers, as comma-separated
	// "namespace/name". If the event waits to be merged with others, For is the key of that join.
	For string
	// Late is true if the event waits for its step to answer by callback. Hop.For then holds the key of that callback.
	Late bool
}

// CallTime returns the duration of the call itself: Took, without the wait for a slot.
func (h *Hop) CallTime() time.Duration { return max(0, h.Took-h.Result.Waited) }

// IsTaskCall reports whether the hop is a call made by a workflow. The failure of such a call need not fail the run.
func (h *Hop) IsTaskCall() bool { return h.Task != "" && h.Leg == ToStep && h.Halt == "" && !h.Final }

// Halt says what a Hop reports if it is not a delivery attempt. Usually a workflow run has ended or gone to sleep.
type Halt string

// The values of Halt. A run that becomes a dead letter is reported as a failed hop instead.
const (
	RunCompleted Halt = "completed"
	RunFaulted   Halt = "faulted" // the run raised an error, which is in Hop.Result.Body
	RunSleeps    Halt = "sleeps"  // the run sleeps in Hop.Task until Hop.Event.DeliverAt
)

// Ending says what finally happened to a record that this process read from a log.
type Ending uint8

// The values of Ending.
const (
	Completed    Ending = iota // the last step sent no reply, or the Trigger was deleted
	Replied                    // the reply reached the next channel or reply address
	DeadLettered               // the dead letter sink accepted the event
	Dropped                    // failed permanently and dropped, as there is no dead letter sink
	Spilled                    // stored for a later step, instead of being passed to it directly
	Poisoned                   // the record is not a valid event and cannot be processed
	GivenBack                  // returned to the broker for redelivery
	SetAside                   // moved to a side log to wait for its next attempt
	Kept                       // failed permanently and stored, as there is no dead letter sink
	Forgotten                  // a stored dead letter was deleted by the age or count limit
	Redriven                   // a stored dead letter was sent again
	Discarded                  // a stored dead letter was dropped by an operator
	Unretained                 // delivered, but could not be retained for replay
	Replayed                   // a delivered event was queued for its step again
	Cancelled                  // the event's run was cancelled
	Repeated                   // the record is a duplicate of another
)

func (e Ending) String() string {
	return [...]string{
		"completed", "replied", "dead-lettered", "dropped", "spilled", "poisoned", "given-back", "set-aside", "kept", "forgotten",
		"redriven", "discarded", "unretained", "replayed", "cancelled", "repeated",
	}[e]
}

// Cause classifies why an event failed permanently. There are few enough values to use as a metric label.
type Cause string

// The values of Cause. It is "" for an event that did not fail.
const (
	Unreachable   Cause = "refused" // no connection
	Late          Cause = "timeout" // no answer in time
	Answered4xx   Cause = "answered-4xx"
	Answered5xx   Cause = "answered-5xx"
	AnswerTooLong Cause = "too-large"      // the answer is too large for its destination channel
	PayloadLost   Cause = "payload-lost"   // the event's data is gone from its store
	StepRemoved   Cause = "step-removed"   // the flow was edited, and no longer has the step
	NotJoined     Cause = "not-joined"     // parts of the join are missing, or the event arrived too late for it
	OtherKey      Cause = "other-key"      // the signature of the event's Context cannot be verified
	InternalError Cause = "internal-error" // a bug in Sidestep
	EndsProcess   Cause = "ends-process"   // dispatchers crashed while executing the event's workflow run
	OtherCause    Cause = "other"
)

// ErrEndsProcess fails a workflow run that has repeatedly crashed the dispatcher, for example by running it out of memory.
var ErrEndsProcess = errors.New("the dispatcher has died")

// End describes how this process finished handling a record.
type End struct {
	Ending Ending
	// Log and UID identify the channel and the subscription from which the record was read.
	Log, UID string
	// Cause is why the event failed permanently, or "". Channel and Subscription then identify the failed step. They are unset if
	// that step is no longer in the table.
	Cause        Cause
	Channel      *Channel
	Subscription *Subscription
	// For is the step that a dead letter was meant for. It is set only when the dead letter is resent or discarded, and only if the step
	// still exists. After a flow edit, it may not be the step in End.Subscription.
	For *Subscription
	// Event is the input of the failed step. It is nil unless the event failed permanently.
	Event *event.Event
	// Steps is the number of steps run. Took is the time since the record was received or, for a dead letter, the time taken to resend it.
	Steps int
	Took  time.Duration
	// Risk is how much work a crash would have lost: the time spent running steps without storing their results.
	Risk time.Duration
	// Again is the number of steps that may have run twice because of an earlier crash.
	Again int
	// KeyMissing means that an Ordered channel got the event without a key. It is set once for each event and subscription.
	KeyMissing bool
}

// ErrStopped is the cancellation cause for work that is in flight when a dispatcher stops. Unacked records are redelivered.
var ErrStopped = errors.New("dispatcher stopped")
