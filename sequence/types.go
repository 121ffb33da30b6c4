package sequence

import "time"

// The kinds that this package writes into references and channels.
const (
	// SidestepVersion and SidestepKind identify our own channel.
	SidestepVersion = "messaging.sidestep.dev/v1alpha1"
	SidestepKind    = "SidestepChannel"
	// MessagingVersion is the API version of Knative's generic Channel and of Subscription.
	MessagingVersion = "messaging.knative.dev/v1"
	ChannelKind      = "Channel"
	SubscriptionKind = "Subscription"
	// FlowsVersion is the API version of Sequence and Parallel.
	FlowsVersion = "flows.knative.dev/v1"
	SequenceKind = "Sequence"
	ParallelKind = "Parallel"
	// EventingVersion is the API version of Broker and Trigger.
	EventingVersion = "eventing.knative.dev/v1"
	BrokerKind      = "Broker"
	TriggerKind     = "Trigger"
	// CaptureVersion and CaptureKind are the apiVersion and kind of an event that is saved to a file together with its flow. The kind does
	// not exist on clusters.
	CaptureVersion = "sidestep.dev/v1alpha1"
	CaptureKind    = "Capture"
)

// Ref names an object (Knative's KReference).
type Ref struct {
	APIVersion, Kind string
	// Namespace is "" for the namespace of the object that holds the Ref.
	Namespace, Name string
}

// Destination is a target of events (Knative's duck/v1 Destination): Ref's address, or URI, or URI
// resolved against Ref's address.
type Destination struct {
	Ref *Ref
	// URI is absolute if Ref is nil, and otherwise relative to Ref's address. It is "" if not set.
	URI string
	// CACerts are PEM certificates, "" for none.
	CACerts string
	// Audience is the OIDC audience, "" for none.
	Audience string
}

// The values of Delivery.BackoffPolicy and Delivery.Format.
const (
	BackoffLinear      = "linear"
	BackoffExponential = "exponential"
	FormatJSON         = "json"
	FormatBinary       = "binary"
)

// Delivery is Knative's DeliverySpec with its durations parsed. A nil pointer or an empty string means that the field was not
// set, so a channel's default may apply.
type Delivery struct {
	DeadLetterSink *Destination
	// Retry is how many attempts may follow the first.
	Retry *int32
	// Timeout limits one attempt.
	Timeout *time.Duration
	// BackoffPolicy is BackoffLinear, BackoffExponential or "".
	BackoffPolicy string
	BackoffDelay  *time.Duration
	// BackoffMax is the longest pause between attempts. Zero means unset.
	BackoffMax    time.Duration
	RetryAfterMax *time.Duration
	// Format is FormatJSON, FormatBinary or "".
	Format string
}

// The values of ChannelSpec.Ordering and ChannelSpec.ShortCircuit.
const (
	Unordered             = "Unordered"
	PerKey                = "PerKey"
	ShortCircuitColocated = "Colocated"
	ShortCircuitAlways    = "Always"
	ShortCircuitNever     = "Never"
)

// The values of ChannelSpec.Durability.
const (
	DurableCalls = "calls"
	DurableStart = "start"
)

// ChannelSpec is the spec of a SidestepChannel, without the subscribers that
// the subscription controller writes into it.
type ChannelSpec struct {
	// Ordering is Unordered, PerKey or "" for the default.
	Ordering string
	// ShortCircuit is one of the ShortCircuit constants or "" for the default.
	ShortCircuit string
	// Durability says when a workflow run is saved. DurableCalls, the default for "", saves after every call. DurableStart saves mainly
	// when the run starts or waits, so a crash repeats the calls since then.
	Durability string
	// KeepDeadLetters is how long to store an event that failed permanently and has no dead letter sink. Zero means the
	// configured default, and a negative value drops such events.
	KeepDeadLetters time.Duration
	// Retain is how long delivered events are stored for replay. Zero means that they are not stored.
	Retain time.Duration
	// MaxBacklog is the backlog of the slowest subscription, in events, at which the channel rejects new events. Zero means the
	// configured default.
	MaxBacklog int64
	// Carry is a comma-separated list of the attributes that are copied from each step's event to its answer.
	Carry string
	// JoinWithin is how long a Parallel waits to join the answers of its branches. Zero means no join. If JoinContinues is set, a
	// join that times out continues with the answers so far instead of becoming a dead letter.
	JoinWithin    time.Duration
	JoinContinues bool
	// Deduplicate is the window in which events with the same source and id start only one run. Zero turns it off.
	Deduplicate time.Duration
	// History configures the recording of the runs that begin in the channel.
	History History
	// Answers says whether a sender, or a calling flow, can get the result of an event that it posts here. If it is nil, the configured
	// default applies.
	Answers *bool
	// AwaitFlows applies when a step is itself a flow or channel. If it is true, the outer flow waits for the inner flow's result and
	// continues. If it is false, the outer flow ends at that step.
	AwaitFlows bool
	// Partitions is the log's number of partitions, which dispatchers divide among them. Zero means the configured default.
	Partitions int
	// Replicas and Retention apply to the channel's topics while it is on Kafka. Events older than Retention are deleted, even if
	// undelivered. Zero means the configured default.
	Replicas  int
	Retention time.Duration
	// Delivery applies to Subscriptions that have none of their own.
	Delivery *Delivery
}

// Template is a flow's channelTemplate, which describes the channels to create.
type Template struct {
	APIVersion, Kind string
	// Spec is the spec of the SidestepChannel that backs each created channel.
	Spec ChannelSpec
}

// Channel describes a channel to create: a SidestepChannel, or a Knative Channel whose backing SidestepChannel has the same name.
type Channel struct {
	APIVersion, Kind string
	Namespace, Name  string
	Spec             ChannelSpec
}

// Ref returns a reference to the channel that is valid from any namespace.
func (c *Channel) Ref() Ref {
	return Ref{APIVersion: c.APIVersion, Kind: c.Kind, Namespace: c.Namespace, Name: c.Name}
}

// Subscription is a messaging.knative.dev/v1 Subscription.
type Subscription struct {
	Namespace, Name string
	// Channel is in the Subscription's own namespace.
	Channel Ref
	// Subscriber is the step to call. Reply, if not nil, receives its answers.
	Subscriber, Reply *Destination
	Delivery          *Delivery
}

// Sequence is a flows.knative.dev/v1 Sequence.
type Sequence struct {
	Namespace, Name string
	Steps           []Step
	Template        Template
	// Reply, if not nil, receives the last step's answers.
	Reply *Destination
}

// Step is one step of a Sequence.
type Step struct {
	Destination
	Delivery *Delivery
}

// Parallel is a flows.knative.dev/v1 Parallel.
type Parallel struct {
	Namespace, Name string
	Branches        []Branch
	Template        Template
	// Reply is where the answers of branches without a Reply go.
	Reply *Destination
}

// Branch is one branch of a Parallel.
type Branch struct {
	// Filter is called first, and the branch runs only if Filter answers with an event. If Filter is nil, the branch always runs.
	Filter     *Destination
	Subscriber Destination
	Reply      *Destination
	Delivery   *Delivery
}
