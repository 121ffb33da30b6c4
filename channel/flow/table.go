package flow

import (
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/stream"
)

// ShortCircuit says when an event may go from one step to the next without being stored.
type ShortCircuit uint8

// The values of spec.shortCircuit. Tables are stored with these numbers.
const (
	// Colocated skips storing the event only if the next step is in the same pod.
	Colocated ShortCircuit = iota
	// Always skips storing the event even if the next step is in another pod. The dispatcher then calls that step directly.
	Always
	// Never: the event is stored before every step.
	Never
	// Unsaid means unset. It may appear in settings, but never in a Table.
	Unsaid
)

// Or returns s, or other if s is Unsaid.
func (s ShortCircuit) Or(other ShortCircuit) ShortCircuit {
	if s == Unsaid {
		return other
	}
	return s
}

// Durability controls how much of a workflow run's progress survives a crash.
type Durability uint8

// The values of a workflow's durability. Tables are stored with these numbers.
const (
	// DurableCalls stores the result of each call before the run acts on it.
	DurableCalls Durability = iota
	// DurableStart saves a run's state only at its start, when it waits, and after long stretches of work. A crash repeats the calls since
	// the last save.
	DurableStart
)

// Table is the immutable snapshot of all channels and subscriptions that a Dispatcher works from.
// After Dispatcher.Apply the caller must not change it, nor anything that it points to.
type Table struct {
	Channels []*Channel
	// Held lists removed channels and subscriptions that still have events. An operator must decide what happens to these events. Until
	// then they are not delivered, but their runs can be found and cancelled. Do not share these objects with another Table's Channels.
	Held []*Channel `json:"-"`
}

// ErrLogMoved is returned by an operation that needs the log of a channel that is marked Moved.
var ErrLogMoved = errors.New("its log has moved to another backend, and the files of this process still name the former one")

// Channel is a durable log with an address.
type Channel struct {
	Namespace, Name string
	// Hosts are the full host names (lower case, no port) that ingress routes to the channel, in addition to /Namespace/Name.
	Hosts []string
	// URL is the channel's address, as it appears in knativeerrordest.
	URL string
	// Ordered is true if spec.ordering is PerKey.
	Ordered      bool
	ShortCircuit ShortCircuit
	// KeepDeadLetters is how long dead letters without a sink are stored. 0 uses the default from DeadLetterLimits, and a
	// negative value drops them.
	KeepDeadLetters time.Duration `json:",omitempty"`
	// Retain is how long delivered events are kept for Dispatcher.Replay. 0 disables retention.
	Retain time.Duration `json:",omitempty"`
	// MaxBacklog is the backlog of the slowest subscription at which the channel refuses external events. 0 means no limit.
	MaxBacklog int64 `json:",omitempty"`
	// Carry is a comma-separated list of the attributes that a step's answer inherits from the step's input, unless the answer
	// sets them itself. See also CarryData.
	Carry string `json:",omitempty"`
	// Deduplicate is the window in which external events with the same source and id share a run. 0 disables it. See Deduplicates.
	Deduplicate time.Duration `json:",omitempty"`
	// Durability applies only to a workflow's channel.
	Durability Durability `json:",omitempty"`
	// KeepsInput is set on the channel of a workflow that does not parse its input, and so accepts arbitrary data.
	KeepsInput bool `json:",omitempty"`
	// History configures how the runs of the whole flow are recorded. Only the value on the flow's first channel counts.
	History History `json:",omitzero"`
	// Webhook is set on the channel of a workflow that accepts only signed requests.
	Webhook *Webhook `json:",omitempty"`
	// NoAnswers prevents callers and outer flows from receiving the answers to this channel's events.
	NoAnswers bool `json:",omitempty"`
	// Join is set on all channels of a Parallel whose branches are joined, and on the channel of a Trigger that joins several
	// event types by key.
	Join *join.Spec `json:",omitempty"`
	// Partitions is the number of log partitions (see backend.Partition); 0 means one. Processes can read them in parallel even if the log
	// is Ordered. It must be at least the highest number of partitions that the channel has ever had.
	Partitions int `json:",omitempty"`
	// Replicas and Retention are passed to backend.Log.
	Replicas  int           `json:",omitempty"`
	Retention time.Duration `json:",omitempty"`
	// Draining means that the channel was removed. It refuses external events, but its subscriptions keep running until their
	// backlog is empty.
	Draining bool
	// Closed means that the channel only holds the events of a removed subscription, and refuses external events.
	Closed bool `json:",omitempty"`
	// Refuses is the reason why the channel temporarily rejects events, such as a missing consumer group, or "". Outside senders get a
	// 503. Answers from steps are held back until the channel accepts them.
	Refuses string `json:",omitempty"`
	// Moved says that other processes have moved the log to a backend that this process does not read.
	Moved bool `json:"-"`
	// Shared says that the log may have consumer groups that are not listed in Subscriptions. They may still need an event's payload, so
	// payloads are deleted by the periodic sweep instead of right after delivery. Set it before creating an unlisted group, and keep it set
	// until the groups of removed Subscriptions are deleted.
	Shared bool
	// Broker marks the channel of a Broker. Its events are routed to the channels that name it in their Trigger field. A Broker's
	// channel has a single Subscription, without Subscriber or Reply, which fans out the events that match several Triggers.
	Broker bool `json:",omitempty"`
	// Trigger marks the channel of a Trigger. It has one Subscription, and receives events only from its Broker.
	Trigger       *Trigger `json:",omitempty"`
	Subscriptions []*Subscription
	// Versions is the edit history of a Sequence or Parallel. It is set on the channel of step, filter or branch 0; see Remember.
	Versions []Version `json:",omitempty"`

	log    string // LogName, cached by NewView
	steps  Steps  // see Steps
	begins Steps  // see Way
}

// LogName returns the name of the channel's log: "namespace/name".
func (c *Channel) LogName() string {
	if c.log == "" { // not cached until the channel is part of a View
		return c.Namespace + "/" + c.Name
	}
	return c.log
}

// Log returns the channel's log as a backend knows it.
func (c *Channel) Log() backend.Log {
	return backend.Log{Name: c.Namespace + "/" + c.Name, Ordered: c.Ordered, Replicas: c.Replicas, Retention: c.Retention}
}

// Subscription is a reader of a channel's log. It says where the events are delivered, and how.
type Subscription struct {
	// UID permanently identifies the Subscription, and names its consumer group in the log.
	UID string
	// Namespace and Name identify the Kubernetes Subscription object.
	Namespace, Name string
	// Step is the optional name given by the step's author, such as a Service name.
	Step string `json:",omitempty"`
	// SharesHost means that we only guessed the step's name, from a Service that has the same host and port as the subscriber. Users are
	// then shown the subscriber's address, not the guessed name.
	SharesHost bool `json:",omitempty"`
	// Subscriber is the step; nil sends every event straight to Reply.
	Subscriber *egress.Target
	// Calls names the channel ("namespace/name") of a flow to call instead of a Subscriber. The flow's answer is sent to Reply.
	Calls string `json:",omitempty"`
	// Workflow, if set, is run by the dispatcher instead of calling a Subscriber.
	Workflow *Workflow `json:",omitempty"`
	// Builtin, if set, is the kind of a step that the dispatcher runs itself, without Subscriber or Calls.
	Builtin Kind `json:",omitempty"`
	// Source is set if Builtin is ReadsStream, and Sink if it is WritesStream. A source's records go to the channel in Reply.
	Source *stream.Source `json:",omitempty"`
	Sink   *stream.Sink   `json:",omitempty"`
	// AnswersWithin is how long the Subscriber has to post its answer to a callback link after responding with 202. Zero means
	// that the Subscriber gets no link, and a 202 ends the flow.
	AnswersWithin time.Duration `json:",omitempty"`
	// Reply and DeadLetter are nil when there is none.
	Reply, DeadLetter *Destination
	Policy            egress.Policy
	// RetryOmitted means that the delivery spec sets other fields but omits retry, which disables retries. It is used for warnings.
	RetryOmitted bool `json:"-"`
	// Unrepeatable keeps a crash from silently running the step twice for one event. The event and a marker are stored right before the
	// call, and the answer right after. A call with an unknown outcome is repeated only if Policy.Retry allows it.
	Unrepeatable bool `json:",omitempty"`
	// StockRetry means that Policy.Retry of an Unrepeatable step is Knative's default for Brokers, which nobody chose. Only a call that
	// the step has certainly not acted on is then retried.
	StockRetry bool `json:",omitempty"`
	// RetryInherited means that the retry of a Broker or channel repeats an Unrepeatable step. It is used for warnings.
	RetryInherited bool `json:"-"`
	// IgnoredAnnotations is a warning about the annotations that have no effect on Reply, DeadLetter or Shadow, or "".
	IgnoredAnnotations string `json:"-"`
	// Paused: events stay in the log, and none is delivered.
	Paused bool `json:",omitempty"`
	// Editing means that the subscription is Paused because a change to its flow is only partly applied. Its answers are not
	// forwarded either, because Reply may be outdated or point to a channel that is not ready.
	Editing bool `json:",omitempty"`
	// Elsewhere means that another process delivers the events. A step with a low concurrency limit is served by a single
	// process, so that the limit can be enforced.
	Elsewhere bool `json:",omitempty"`
	// Part is the Subscription's role in a Sequence or Parallel. Events use it to find their step
	// after the flow was edited.
	Part Part `json:",omitzero"`
	// Shadow, if set, also receives the Subscriber's events, so that its answers can be compared with the Subscriber's.
	Shadow *Shadow `json:",omitempty"`

	stepName string // cached result of StepName
}

// FullName returns "namespace/name", or the UID if the Subscription has left the table and has no name.
func (s *Subscription) FullName() string {
	if s.Name == "" {
		return s.UID
	}
	return s.Namespace + "/" + s.Name
}

// Limited reports whether the step has a concurrency or rate limit. Throttled events wait in the step's log or, under a per-key limit, in
// a separate journal.
func (s *Subscription) Limited() bool {
	return s.Subscriber != nil && s.Subscriber.Limited()
}

// Apart reports whether the step must be called by the dispatcher, and not by a pod that runs it together with other steps. That
// is so if the step is unrepeatable, has a Shadow that needs copies of its events, or may answer by callback.
func (s *Subscription) Apart() bool { return s.Unrepeatable || s.Shadow != nil || s.AnswersWithin > 0 }

// PassesOn reports whether the subscription calls nothing, and just forwards its events to Reply.
func (s *Subscription) PassesOn() bool { return s.kind() == PassesOn }

// StoppedHere reports whether this process delivers nothing to the subscription.
func (s *Subscription) StoppedHere() bool { return s.Paused || s.Elsewhere }

// Destination is where a reply or a dead letter goes: a channel of this
// table, reached in process, or else a Target.
type Destination struct {
	// Channel is "namespace/name", or "" for a Target.
	Channel string
	Target  egress.Target
	// Unrepeatable means that a reply or dead letter reaches Target at most once, whatever the subscription's Policy.Retry.
	Unrepeatable bool `json:",omitempty"`
}

// Trigger says which events of a Broker a channel gets.
type Trigger struct {
	// Broker is the Broker's channel, as "namespace/name". If it does not exist, the Trigger receives no events.
	Broker string
	// Filter is nil if the Trigger wants all events.
	Filter *filter.Filter `json:",omitempty"`
}

// Shadow is a second service that receives copies of a step's events.
type Shadow struct {
	Target egress.Target
	// Share is the fraction of events sent to the shadow, in (0, 1].
	Share float64
}
