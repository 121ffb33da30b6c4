package v1alpha1

import (
	"cmp"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
)

// SidestepChannel is an addressable, durable log of events, together with the subscriptions that receive them.
//
// +kubebuilder:object:root=true
type SidestepChannel struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Spec   SidestepChannelSpec   `json:"spec,omitempty"`
	Status SidestepChannelStatus `json:"status,omitempty"`

	// Unreadable is the decoding error that left Spec empty, or "" if the object was decoded: see UnmarshalJSON.
	Unreadable string `json:"-"`
	// BackoffMax maps each subscriber's UID to its delivery.backoffMax. The key "" holds the channel's own value. Knative 1.24
	// writes that field, but the older Knative Go types that we use lack it.
	BackoffMax map[types.UID]string `json:"-"`
}

// SidestepChannelSpec is a channel's desired state. Only the subscription controller writes Subscribers. Users write the rest.
type SidestepChannelSpec struct {
	eventingduckv1.ChannelableSpec `json:",inline"`

	// Ordering is Unordered (the default) or PerKey, which delivers events with the same partitionkey one at a time. It is immutable.
	// +optional
	Ordering Ordering `json:"ordering,omitempty"`
	// ShortCircuit says when a Sequence step's answer may bypass the log and go straight to the next step: Colocated, Always or
	// Never. If empty, the value comes from config-sidestep, or else from status.defaultShortCircuit.
	// +optional
	ShortCircuit ShortCircuit `json:"shortCircuit,omitempty"`
	// KeepDeadLetters is how long to keep events that failed permanently and have no dead letter sink, such as "72h". "0s" drops
	// them. If empty, the value comes from config-sidestep.
	// +optional
	KeepDeadLetters string `json:"keepDeadLetters,omitempty"`
	// Retain is how long to keep delivered events for replay, such as "24h". "" and "0s" disable retention.
	// +optional
	Retain string `json:"retain,omitempty"`
	// MaxBacklog is the backlog of the slowest subscription, in events, at which the channel refuses new events. If 0, the value
	// comes from config-sidestep.
	// +optional
	MaxBacklog int64 `json:"maxBacklog,omitempty"`
	// Carry names the attributes that each step's answer inherits from its input. The special name "data" gives each step a link
	// to the large data of the flow's original event.
	// +optional
	Carry []string `json:"carry,omitempty"`
	// Join, in the channelTemplate of a Parallel, sends the answers of all branches to its reply as one event.
	// +optional
	Join *Join `json:"join,omitempty"`
	// AwaitFlows makes the flow wait for the answer of a step that is itself a Sequence, a Parallel with a join, or a channel.
	// Otherwise the outer flow ends once such a step accepts the event.
	// +optional
	AwaitFlows bool `json:"awaitFlows,omitempty"`
	// Deduplicate is the period, such as "24h", in which events with the same source and id start only one run. "" disables it.
	// +optional
	Deduplicate string `json:"deduplicate,omitempty"`
	// History configures the history of runs that start in the channel. If nil, only workflow runs are recorded, for a week.
	// +optional
	History *History `json:"history,omitempty"`
	// Answers says whether an event's answer is returned to a waiting sender or outer flow. If nil, config-sidestep decides.
	// +optional
	Answers *bool `json:"answers,omitempty"`
	// Partitions is the number of log partitions. That many dispatchers can share the work, even with PerKey ordering. If 0, the
	// value comes from config-sidestep. It can be raised on an Unordered channel, and never lowered.
	// +optional
	Partitions int `json:"partitions,omitempty"`
	// Kafka configures the channel's topics. It applies only while the log is on Kafka.
	// +optional
	Kafka *KafkaTopics `json:"kafka,omitempty"`
	// Broker is set on a Broker's channel, and Trigger on a Trigger's channel. Our controller alone
	// writes them. Such a channel takes no Subscriptions.
	// +optional
	Broker *BrokerOfChannel `json:"broker,omitempty"`
	// +optional
	Trigger *TriggerOfChannel `json:"trigger,omitempty"`
	// Workflow is set on the channel of a SidestepWorkflow. Our controller alone writes the whole spec of such a channel.
	// +optional
	Workflow *WorkflowOfChannel `json:"workflow,omitempty"`
	// Stream is set on the channel of a SidestepSource or SidestepSink. Our controller alone writes the whole spec of such a channel.
	// +optional
	Stream *StreamOfChannel `json:"stream,omitempty"`
}

// History configures the run history of a flow.
type History struct {
	// Keep is how long a run's history is kept after the run ends. The default is a week, and "0s" disables history.
	// +optional
	Keep string `json:"keep,omitempty"`
	// Data makes the history include inputs, outputs and error details.
	// +optional
	Data *bool `json:"data,omitempty"`
	// Labels names the attributes by which runs can be found.
	// +optional
	Labels []string `json:"labels,omitempty"`
}

// KafkaTopics overrides settings for the topics of one channel. Omitted fields come from config-sidestep.
type KafkaTopics struct {
	// ReplicationFactor applies to new topics only.
	// +optional
	ReplicationFactor int `json:"replicationFactor,omitempty"`
	// Retention is how long events are kept, delivered or not, such as "72h".
	// +optional
	Retention string `json:"retention,omitempty"`
}

// Join configures how long a join waits for all of its parts.
type Join struct {
	// Within is a duration such as "24h".
	Within string `json:"within"`
	// OnTimeout is DeadLetter (the default) or Continue, which proceeds with the parts that have arrived.
	// +optional
	OnTimeout string `json:"onTimeout,omitempty"`
}

// TriggerJoin says which events a Trigger gets together: one of each type, with the same value of the attribute By.
type TriggerJoin struct {
	Join  `json:",inline"`
	Types []string `json:"types"`
	By    string   `json:"by"`
}

// BrokerOfChannel identifies the Broker that owns a channel.
type BrokerOfChannel struct {
	// Name of the Broker, in the channel's namespace.
	Name string    `json:"name"`
	UID  types.UID `json:"uid"`
}

// TriggerOfChannel says which events of a Broker go into a Trigger's channel.
type TriggerOfChannel struct {
	// Broker is "namespace/name" of the Broker's channel.
	Broker string `json:"broker"`
	// Attributes come from the Trigger's spec.filter, and Filters from its spec.filters. The controller sets at most one of the
	// two. If both are set anyway, an event must match both.
	// +optional
	Attributes map[string]string `json:"attributes,omitempty"`
	// +optional
	Filters []eventingv1.SubscriptionsAPIFilter `json:"filters,omitempty"`
	// Join is the join configured by the Trigger's annotations.
	// +optional
	Join *TriggerJoin `json:"join,omitempty"`
	// Ref is the Trigger's spec.subscriber.ref. It is set only if the subscriber's annotations are read from that object.
	// +optional
	Ref *ObjectRef `json:"ref,omitempty"`
	// BackoffMax is the Trigger's delivery.backoffMax, or the Broker's if the Trigger inherits its delivery settings.
	// +optional
	BackoffMax string `json:"backoffMax,omitempty"`
	// InheritsDelivery means that the Trigger has no delivery spec, so Subscriber has the Broker's.
	// +optional
	InheritsDelivery bool `json:"inheritsDelivery,omitempty"`
	// Workflow is the UID of the SidestepWorkflow that subscribes to these events in place of a Trigger.
	// +optional
	Workflow types.UID `json:"workflow,omitempty"`
	// Subscriber holds the Trigger's UID, and a generation that increases whenever this struct changes.
	Subscriber eventingduckv1.SubscriberSpec `json:"subscriber"`
}

// Consumers returns the subscribers that have a group in the channel's log: its Subscriptions, or
// the Broker, Trigger, workflow, source or sink that owns the channel.
func (s *SidestepChannelSpec) Consumers() []eventingduckv1.SubscriberSpec {
	switch {
	case s.Broker != nil:
		return []eventingduckv1.SubscriberSpec{{UID: s.Broker.UID, Name: &s.Broker.Name, Generation: 1}}
	case s.Trigger != nil:
		return []eventingduckv1.SubscriberSpec{s.Trigger.Subscriber}
	case s.Workflow != nil:
		return s.Workflow.consumers()
	case s.Stream != nil:
		return []eventingduckv1.SubscriberSpec{s.Stream.Subscriber}
	}
	return s.Subscribers
}

// Ordering is the order in which a channel delivers its events.
type Ordering string

// The values of spec.ordering.
const (
	Unordered Ordering = "Unordered"
	PerKey    Ordering = "PerKey"
)

// ShortCircuit says when an event may reach a channel's subscription without being stored in the log.
type ShortCircuit string

// The values of spec.shortCircuit.
const (
	Colocated ShortCircuit = "Colocated"
	Always    ShortCircuit = "Always"
	Never     ShortCircuit = "Never"
)

// SidestepChannelStatus is a channel's observed state. The controller alone writes it.
type SidestepChannelStatus struct {
	eventingduckv1.ChannelableStatus `json:",inline"`

	// Backend names the log's backend, such as "embedded" or "nats". It is "" until the log exists, and dispatchers ignore the
	// channel until then.
	// +optional
	Backend string `json:"backend,omitempty"`
	// Place says which backends hold the log, using the IDs in the ConfigMap sidestep-state. When the log moves to another
	// backend, the controller updates Place before each phase, and all dispatchers follow it.
	// +optional
	Place *Place `json:"place,omitempty"`
	// EarlyDeletion says whether dispatchers may delete a payload as soon as the channel's only subscription has acked its record.
	// +optional
	EarlyDeletion EarlyDeletion `json:"earlyDeletion,omitempty"`
	// DefaultShortCircuit applies if neither spec.shortCircuit nor config-sidestep sets a value. It is written once, on creation.
	// It is "" on channels that predate the current default, which keep using Colocated.
	// +optional
	DefaultShortCircuit ShortCircuit `json:"defaultShortCircuit,omitempty"`
	// Lag is the number of records that the slowest subscription has not yet acked. It is measured every 5 seconds. With more
	// than 50 channels it is measured less often, but at least once a minute.
	// +optional
	Lag *int64 `json:"lag,omitempty"`
	// OldestUnsettled is when the oldest unacked record was stored.
	// +optional
	OldestUnsettled *metav1.Time `json:"oldestUnsettled,omitempty"`
	// Positions lists the log's consumer groups: one per subscription, including removed subscriptions that may return. An entry
	// is added before its group is created and removed after the group is deleted, so that no group is leaked.
	// +optional
	Positions []Position `json:"positions,omitempty"`
}

// Place says which backends hold a log: see swapbackend.Place.
type Place struct {
	// Home is the backend that receives new records.
	Home string `json:"home"`
	// Next is the backend that takes over once Home stops accepting records. It is "" unless the log is about to move.
	// +optional
	Next string `json:"next,omitempty"`
	// Former lists earlier backends that still hold unacked records, oldest first.
	// +optional
	Former []string `json:"former,omitempty"`
	// Partitions is the number of partitions that receive new records. 0 means one.
	// +optional
	Partitions int `json:"partitions,omitempty"`
	// Growing is the target number of partitions while new ones are being created.
	// +optional
	Growing int `json:"growing,omitempty"`
}

// EarlyDeletion says whether payloads may be deleted as soon as their record is acked. That is safe only if the log has a single
// group, so every dispatcher must stop deleting early before a second group is created.
type EarlyDeletion string

// The states of EarlyDeletion. The empty value means that early deletion is off.
const (
	// EarlyAllowed means that the log has one group, and no other will be created in this state.
	EarlyAllowed EarlyDeletion = "Allowed"
	// EarlyEnding means that early deletion is being turned off, but some dispatchers may not know yet.
	EarlyEnding EarlyDeletion = "Ending"
)

// Position is a subscription's cursor in the log.
type Position struct {
	// Subscriber is the subscription's last known spec. An entry in spec.subscribers takes precedence.
	Subscriber eventingduckv1.SubscriberSpec `json:"subscriber"`
	State      PositionState                 `json:"state"`
	// Group is the UID of an earlier subscription with the same name, whose stored events this subscription has adopted. If Group
	// is set, dispatchers use it in place of this subscription's UID.
	// +optional
	Group string `json:"group,omitempty"`
	// Restoring is set after a restore from backup. It pauses the subscription until the backup's other flows exist again.
	// +optional
	Restoring bool `json:"restoring,omitempty"`
	// Format is the Subscription's delivery format, which Knative does not copy to the channel. It is "" until it has been read.
	// +optional
	Format Format `json:"format,omitempty"`
	// Step holds the subscriber's annotations, which Knative does not copy to the channel. It is nil until they have been read.
	// +optional
	Step *Step `json:"step,omitempty"`
	// Since is when the subscription was removed, or nil if it still exists.
	// +optional
	Since *metav1.Time `json:"since,omitempty"`
}

// Format is the encoding in which a subscription receives events.
type Format string

// The values of Format. FormatOfChannel means that the Subscription has no delivery spec, so the channel's spec.delivery applies.
const (
	FormatBinary    Format = "binary"
	FormatJSON      Format = "json"
	FormatOfChannel Format = "channel"
)

// PositionState is the lifecycle state of a Position.
type PositionState string

// The states of a Position, in lifecycle order. A removed subscription that returns becomes Active again immediately.
const (
	// Pending: the group is being created.
	Pending PositionState = "Pending"
	// Active: the group exists.
	Active PositionState = "Active"
	// Draining: the subscription is gone, and its stored events are still delivered.
	Draining PositionState = "Draining"
	// Held: nothing is delivered, but the group is kept in case the subscription returns.
	Held PositionState = "Held"
	// Moving: events that could not be delivered are moved to a channel of their own.
	Moving PositionState = "Moving"
	// Leaving: the group is being deleted.
	Leaving PositionState = "Leaving"
)

// GroupName returns the name of the position's group in the log.
func (p *Position) GroupName() string { return cmp.Or(p.Group, string(p.Subscriber.UID)) }

// Delivered reports whether dispatchers deliver to the subscription.
func (p *Position) Delivered() bool { return p.State == Active || p.State == Draining }

// SidestepChannelList is a list of SidestepChannels.
//
// +kubebuilder:object:root=true
type SidestepChannelList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`

	Items []SidestepChannel `json:"items"`
}
