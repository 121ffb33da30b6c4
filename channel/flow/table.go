package flow

import (
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// ShortCircuit says when a hop to the next step may skip the store.
type ShortCircuit uint8

// The values of spec.shortCircuit. Tables are stored with these numbers.
const (
	// Colocated: only to a step in the same pod.
	Colocated ShortCircuit = iota
	// Always: also to remote steps, directly from the dispatcher.
	Always
	// Never: every hop is stored.
	Never
	// Unsaid: there is no choice yet. Settings may have it, a Table does not.
	Unsaid
)

// Or returns s, or other if s is Unsaid.
func (s ShortCircuit) Or(other ShortCircuit) ShortCircuit {
	if s == Unsaid {
		return other
	}
	return s
}

// Durability says how much of a workflow's run outlives a crash.
type Durability uint8

// The values of a workflow's durability. Tables are stored with these numbers.
const (
	// DurableCalls: the result of each call is stored before anything follows from it.
	DurableCalls Durability = iota
	// DurableStart: a run is stored when it starts, waits or has worked for long. A crash repeats the calls since.
	DurableStart
)

// Table is the immutable snapshot of all channels and subscriptions that a Dispatcher works from.
// After Dispatcher.Apply the caller must not change it, nor anything that it points to.
type Table struct {
	Channels []*Channel
	// Held are removed channels and subscriptions whose events wait for a decision. The Dispatcher delivers none of these,
	// but finds and cancels their runs. No other Table may have the same objects in its Channels.
	Held []*Channel `json:"-"`
}

// ErrLogMoved is the error for a question that only the log of a Moved channel could answer.
var ErrLogMoved = errors.New("its log has moved to another backend, and the files of this process still name the former one")

// Channel is a durable log with an address.
type Channel struct {
	Namespace, Name string
	// Hosts are the full host names (no port, lower case) under which
	// ingress knows the channel, beside the path /Namespace/Name.
	Hosts []string
	// URL is the channel's address, as it appears in knativeerrordest.
	URL string
	// Ordered: spec.ordering is PerKey.
	Ordered      bool
	ShortCircuit ShortCircuit
	// KeepDeadLetters is how long dead letters without a sink are kept. 0: as DeadLetterLimits say;
	// negative: they are dropped.
	KeepDeadLetters time.Duration `json:",omitempty"`
	// Retain is how long events are kept that were delivered, to be sent again: see
	// Dispatcher.Replay. 0: they are not.
	Retain time.Duration `json:",omitempty"`
	// MaxBacklog is how many events the slowest subscription may have left before the channel takes no
	// more from outside. 0: any number.
	MaxBacklog int64 `json:",omitempty"`
	// Carry names the attributes that the answer of a step inherits from the event that the step got, unless the
	// answer has its own. There are commas between the names. See also CarryData.
	Carry string `json:",omitempty"`
	// Deduplicate is how long events from outside with one source and id are one run; 0: each is a run. See Deduplicates.
	Deduplicate time.Duration `json:",omitempty"`
	// Durability is for the channel of a workflow.
	Durability Durability `json:",omitempty"`
	// KeepsInput is set on the channel of a workflow that does not read its input, which may so be any data.
	KeepsInput bool `json:",omitempty"`
	// History counts on the channel by which events enter a flow, and then holds for all of that flow.
	History History `json:",omitzero"`
	// Webhook is set on the channel of a workflow that takes only signed posts.
	Webhook *Webhook `json:",omitempty"`
	// NoAnswers: neither a caller nor an outer flow gets the answer to an event of the channel.
	NoAnswers bool `json:",omitempty"`
	// Join is set on all channels of a Parallel whose branches are joined, and on the channel of a
	// Trigger that asks for several types with one key.
	Join *join.Spec `json:",omitempty"`
	// Partitions of the log, which several processes can read at the same time, also where it is Ordered;
	// 0: there is one. It must cover all partitions that the channel ever had: see backend.Partition.
	Partitions int `json:",omitempty"`
	// Replicas and Retention are passed to backend.Log.
	Replicas  int           `json:",omitempty"`
	Retention time.Duration `json:",omitempty"`
	// Draining: the channel was removed. It takes nothing from outside, and
	// its subscriptions run on until their groups are empty.
	Draining bool
	// Closed: the channel takes nothing from outside, as it only holds events of a removed subscription.
	Closed bool `json:",omitempty"`
	// Refuses says why the channel takes no events for now, such as a log without its group; "": it takes them.
	// Senders get 503, and answers wait at their step.
	Refuses string `json:",omitempty"`
	// Moved says that other processes have moved the log to a backend that this process does not read.
	Moved bool `json:"-"`
	// Shared: the log may have groups that are not among Subscriptions, and so
	// payloads of its records are left to the sweeper: another group may need them.
	// A table that says so must be applied before a group is made for a Subscription
	// that is not in the table yet. It must stay so until the group of each Subscription
	// that has left the table is deleted.
	Shared bool
	// Broker makes this the channel of a Broker: its events go to the channels whose Trigger names
	// it. It has one Subscription, without a Subscriber or a Reply: that hands on the events that
	// several Triggers want.
	Broker bool `json:",omitempty"`
	// Trigger makes this the channel of a Trigger: it gets events of a Broker, and none from
	// outside. It has one Subscription.
	Trigger       *Trigger `json:",omitempty"`
	Subscriptions []*Subscription
	// Versions are those of the edited Sequence or Parallel whose first step, filter or branch the channel has: see Remember.
	Versions []Version `json:",omitempty"`

	log    string // LogName, made once by NewView
	steps  Steps  // see Steps
	begins Steps  // see Way
}

// LogName returns the name of the channel's log: "namespace/name".
func (c *Channel) LogName() string {
	if c.log == "" { // the channel is in no View
		return c.Namespace + "/" + c.Name
	}
	return c.log
}

// Log returns the channel's log as a backend knows it.
func (c *Channel) Log() backend.Log {
	return backend.Log{Name: c.Namespace + "/" + c.Name, Ordered: c.Ordered, Replicas: c.Replicas, Retention: c.Retention}
}

// Subscription is a cursor in a channel's log: where its events go, and how.
type Subscription struct {
	// UID names the group in the log, and the Subscription for ever.
	UID string
	// Namespace and Name are the Subscription object's.
	Namespace, Name string
	// Step is the name that its author has given the step, such as a Service's name; "": it has none.
	Step string `json:",omitempty"`
	// SharesHost: Step is made of the name of a Service that only has the same host and port. It is no display name.
	SharesHost bool `json:",omitempty"`
	// Subscriber is the step; nil sends every event straight to Reply.
	Subscriber *egress.Target
	// Calls is the channel, "namespace/name", of a flow that takes the Subscriber's place: its answer goes to Reply.
	Calls string `json:",omitempty"`
	// Workflow takes the Subscriber's place: the dispatcher interprets it. nil: it is none.
	Workflow *Workflow `json:",omitempty"`
	// Builtin is the kind of a step that the dispatcher runs itself, without Subscriber or Calls. "": it is none.
	Builtin Kind `json:",omitempty"`
	// AnswersWithin is how long the Subscriber may take to post its answer to a link after it has said 202. 0: it gets no
	// link, and a 202 ends the flow.
	AnswersWithin time.Duration `json:",omitempty"`
	// Reply and DeadLetter are nil when there is none.
	Reply, DeadLetter *Destination
	Policy            egress.Policy
	// RetryOmitted: the step has no retries only because its delivery names other fields and not retry. It is for warnings.
	RetryOmitted bool `json:"-"`
	// Unrepeatable: the step must not run twice for one event. The event and the intent to call
	// are stored right before the step, and its answer right after; a call that got no answer,
	// or that a crash has cut off, is repeated only if Policy.Retry says so.
	Unrepeatable bool `json:",omitempty"`
	// Paused: events stay in the log, and none is delivered.
	Paused bool `json:",omitempty"`
	// Editing: the subscription is Paused as the table has only a part of an edit of its flow. Its answers
	// wait too: Reply may be another step's, or lead to a channel that keeps nothing yet.
	Editing bool `json:",omitempty"`
	// Elsewhere: another process delivers the events, as the step takes few events at a time and one
	// process alone can count them.
	Elsewhere bool `json:",omitempty"`
	// Part is the Subscription's role in a Sequence or Parallel. Events use it to find their step
	// after the flow was edited.
	Part Part `json:",omitzero"`
	// Shadow gets the events of Subscriber as well, for comparison. nil: there is none.
	Shadow *Shadow `json:",omitempty"`

	stepName string // StepName(), made once
}

// FullName returns "namespace/name", or the UID if the Subscription has left the table and has no name.
func (s *Subscription) FullName() string {
	if s.Name == "" {
		return s.UID
	}
	return s.Namespace + "/" + s.Name
}

// Limited reports whether the step has a limit: so many events at a time, or a second. Events that wait
// for that are in the step's own log, or with a limit by key in its journal.
func (s *Subscription) Limited() bool {
	return s.Subscriber != nil && s.Subscriber.Limited()
}

// Apart reports whether a pod must not run the step together with others: it must not run twice, a shadow needs its
// events and answers, or it gets a link for a late answer.
func (s *Subscription) Apart() bool { return s.Unrepeatable || s.Shadow != nil || s.AnswersWithin > 0 }

// PassesOn reports whether the subscription has no step: its events go to Reply as they are.
func (s *Subscription) PassesOn() bool { return s.kind() == PassesOn }

// StoppedHere reports whether this process delivers nothing to the subscription.
func (s *Subscription) StoppedHere() bool { return s.Paused || s.Elsewhere }

// Destination is where a reply or a dead letter goes: a channel of this
// table, reached in process, or else a Target.
type Destination struct {
	// Channel is "namespace/name", or "" for a Target.
	Channel string
	Target  egress.Target
}

// Trigger says which events of a Broker a channel gets.
type Trigger struct {
	// Broker is the Broker's channel, "namespace/name". Without one there are no events.
	Broker string
	// Filter is nil if the Trigger wants all events.
	Filter *filter.Filter `json:",omitempty"`
}

// Shadow gets the events of a step, too.
type Shadow struct {
	Target egress.Target
	// Share of the events that it gets: more than 0, and 1 for all.
	Share float64
}
