package sequence

import "time"

// The kinds that this package writes into references and channels.
const (
	// SidestepVersion and SidestepKind identify our own channel.
	SidestepVersion = "messaging.sidestep.dev/v1alpha1"
	SidestepKind    = "SidestepChannel"
	// MessagingVersion is the API version of Channel (the facade) and Subscription.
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
	// CaptureVersion and CaptureKind identify an event in a file, with the flow that it went through.
	// No cluster knows them.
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
	// URI is absolute without a Ref and relative with one; "" for none.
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

// Delivery is Knative's DeliverySpec with its durations decoded. Nil pointers and empty strings are
// fields that were not given; that decides whether a channel's default applies.
type Delivery struct {
	DeadLetterSink *Destination
	// Retry is how many attempts may follow the first.
	Retry *int32
	// Timeout limits one attempt.
	Timeout *time.Duration
	// BackoffPolicy is BackoffLinear, BackoffExponential or "".
	BackoffPolicy string
	BackoffDelay  *time.Duration
	// BackoffMax is the longest pause; 0: none was given.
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
	// Durability of a workflow's runs is DurableStart, or DurableCalls, which "" means too.
	Durability string
	// KeepDeadLetters is how long events are kept that failed for good and have no dead letter
	// sink. 0: as long as the settings say; negative: they are dropped.
	KeepDeadLetters time.Duration
	// Retain is how long events are kept that were delivered, to be sent again. 0: they are not.
	Retain time.Duration
	// MaxBacklog is how many events the slowest subscription may have left before the channel takes
	// no more. 0: the configured default.
	MaxBacklog int64
	// Carry names the attributes that pass from each step's event to its answer, with commas between them.
	Carry string
	// JoinWithin is how long the answers of a Parallel's branches wait for each other. 0: they are not joined.
	// JoinContinues: when time is up they go on, and are no dead letter.
	JoinWithin    time.Duration
	JoinContinues bool
	// Deduplicate is how long posts with one source and id are one run. 0: each is a run.
	Deduplicate time.Duration
	// History says what is remembered of the runs that begin in the channel.
	History History
	// Answers says whether callers and outer flows get the answers to the channel's events. nil: the configured default.
	Answers *bool
	// AwaitFlows: a step that is a flow or a channel answers. Otherwise an event that it has taken goes no further.
	AwaitFlows bool
	// Partitions of the log, which as many dispatchers can share. 0: the configured default.
	Partitions int
	// Replicas and Retention of the channel's topics, while it is on Kafka. Older events are deleted,
	// delivered or not. 0: the configured default.
	Replicas  int
	Retention time.Duration
	// Delivery applies to Subscriptions that have none of their own.
	Delivery *Delivery
}

// Template is a channelTemplate: the channels to make.
type Template struct {
	APIVersion, Kind string
	// Spec is the spec of the SidestepChannel behind each channel made.
	Spec ChannelSpec
}

// Channel is a channel to be: a SidestepChannel, or a Channel whose backing
// SidestepChannel has the same name.
type Channel struct {
	APIVersion, Kind string
	Namespace, Name  string
	Spec             ChannelSpec
}

// Ref refers to the channel from any namespace.
func (c *Channel) Ref() Ref {
	return Ref{APIVersion: c.APIVersion, Kind: c.Kind, Namespace: c.Namespace, Name: c.Name}
}

// Subscription is a messaging.knative.dev/v1 Subscription.
type Subscription struct {
	Namespace, Name string
	// Channel is in the Subscription's own namespace.
	Channel Ref
	// Subscriber is the step; Reply is where its answers go, nil: nowhere.
	Subscriber, Reply *Destination
	Delivery          *Delivery
}

// Sequence is a flows.knative.dev/v1 Sequence.
type Sequence struct {
	Namespace, Name string
	Steps           []Step
	Template        Template
	// Reply is where the last step's answers go, nil: nowhere.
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
	// Filter decides, by answering with an event or not, whether the branch
	// runs; nil: it always does.
	Filter     *Destination
	Subscriber Destination
	Reply      *Destination
	Delivery   *Delivery
}
