package v1alpha1

import (
	"cmp"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
)

// SidestepChannel is a channel: a durable log with an address, and the
// subscriptions that its events go to.
//
// +kubebuilder:object:root=true
type SidestepChannel struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Spec   SidestepChannelSpec   `json:"spec,omitempty"`
	Status SidestepChannelStatus `json:"status,omitempty"`

	// Unreadable is why Spec is empty although the API server has one, "" if it could be read: see
	// UnmarshalJSON.
	Unreadable string `json:"-"`
	// BackoffMax has delivery.backoffMax of spec.subscribers by their UIDs, and under "" the channel's own. Knative
	// 1.24 writes that field, and the Go types that we use of an older Knative lack it.
	BackoffMax map[types.UID]string `json:"-"`
}

// SidestepChannelSpec is a channel's desired state. Subscribers is written by the subscription
// controller alone, the rest by users.
type SidestepChannelSpec struct {
	eventingduckv1.ChannelableSpec `json:",inline"`

	// Ordering is Unordered, the default, or PerKey: the events of one
	// partitionkey are delivered one after the other. Fixed when the channel
	// is made.
	// +optional
	Ordering Ordering `json:"ordering,omitempty"`
	// ShortCircuit says when a step of a Sequence may hand its answer to the
	// next one past the log: Colocated, Always or Never. "" leaves it to
	// config-sidestep, and where that says nothing to status.defaultShortCircuit.
	// +optional
	ShortCircuit ShortCircuit `json:"shortCircuit,omitempty"`
	// KeepDeadLetters is how long events are kept that failed for good and have no dead letter
	// sink, such as "72h"; "0s" drops them, and "" leaves it to config-sidestep.
	// +optional
	KeepDeadLetters string `json:"keepDeadLetters,omitempty"`
	// Retain is how long events are kept that were delivered, to be sent again, such as "24h". ""
	// and "0s": they are not.
	// +optional
	Retain string `json:"retain,omitempty"`
	// MaxBacklog is how many events the slowest subscription may have left before the channel takes no
	// more. 0 leaves it to config-sidestep.
	// +optional
	MaxBacklog int64 `json:"maxBacklog,omitempty"`
	// Carry names the attributes that the answer of each step inherits from the event that the step got. "data"
	// gives each step a link to the large data of the event that entered.
	// +optional
	Carry []string `json:"carry,omitempty"`
	// Join, in the channelTemplate of a Parallel, sends the answers of all branches to its reply as one event.
	// +optional
	Join *Join `json:"join,omitempty"`
	// AwaitFlows has a step that is a Sequence, a Parallel with a join, or a channel answer like any other step.
	// Otherwise an event that such a step has taken goes no further.
	// +optional
	AwaitFlows bool `json:"awaitFlows,omitempty"`
	// Deduplicate is how long posts with one source and id are one run, such as "24h". "": each is a run.
	// +optional
	Deduplicate string `json:"deduplicate,omitempty"`
	// History says what is remembered of the runs that begin in the channel. nil: a week of a workflow's, and else nothing.
	// +optional
	History *History `json:"history,omitempty"`
	// Answers says whether senders that wait, and flows with AwaitFlows, get the answer to an event. nil leaves it to
	// config-sidestep.
	// +optional
	Answers *bool `json:"answers,omitempty"`
	// Partitions of the log: as many dispatchers can share the work of the channel, also where it
	// is PerKey. 0 leaves it to config-sidestep. An Unordered channel can get more, and none fewer.
	// +optional
	Partitions int `json:"partitions,omitempty"`
	// Kafka is for the channel's own topics, while its log is there.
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
}

// History says what is remembered of a flow's runs.
type History struct {
	// Keep is how long a run is remembered after its end. "": a week; "0s": not at all.
	// +optional
	Keep string `json:"keep,omitempty"`
	// Data has inputs, outputs and the details of errors remembered, too.
	// +optional
	Data *bool `json:"data,omitempty"`
	// Labels names the attributes by which runs can be found.
	// +optional
	Labels []string `json:"labels,omitempty"`
}

// KafkaTopics overrides settings for the topics of one channel. Fields that are left out come from
// config-sidestep.
type KafkaTopics struct {
	// ReplicationFactor of new topics. Existing topics keep theirs.
	// +optional
	ReplicationFactor int `json:"replicationFactor,omitempty"`
	// Retention is how long events are kept, delivered or not, such as "72h".
	// +optional
	Retention string `json:"retention,omitempty"`
}

// Join says how long the parts of one whole wait for each other.
type Join struct {
	// Within is a duration such as "24h".
	Within string `json:"within"`
	// OnTimeout is DeadLetter, the default, or Continue: the parts that have come go on.
	// +optional
	OnTimeout string `json:"onTimeout,omitempty"`
}

// TriggerJoin says which events a Trigger gets together: one of each type, with the same value of the attribute By.
type TriggerJoin struct {
	Join  `json:",inline"`
	Types []string `json:"types"`
	By    string   `json:"by"`
}

// BrokerOfChannel is the Broker whose events go into a channel.
type BrokerOfChannel struct {
	// Name of the Broker, in the channel's namespace.
	Name string    `json:"name"`
	UID  types.UID `json:"uid"`
}

// TriggerOfChannel says which events of a Broker go into a Trigger's channel.
type TriggerOfChannel struct {
	// Broker is "namespace/name" of the Broker's channel.
	Broker string `json:"broker"`
	// Attributes come from the Trigger's spec.filter, and Filters from its spec.filters. An event
	// must match both; the controller writes one of them at most.
	// +optional
	Attributes map[string]string `json:"attributes,omitempty"`
	// +optional
	Filters []eventingv1.SubscriptionsAPIFilter `json:"filters,omitempty"`
	// Join is what the Trigger's annotations ask for.
	// +optional
	Join *TriggerJoin `json:"join,omitempty"`
	// Ref is the Trigger's spec.subscriber.ref, if that object is asked for annotations: see Step.
	// +optional
	Ref *ObjectRef `json:"ref,omitempty"`
	// BackoffMax is delivery.backoffMax of the Trigger, or of the Broker whose delivery it has.
	// +optional
	BackoffMax string `json:"backoffMax,omitempty"`
	// Workflow is the UID of the SidestepWorkflow that has asked for these events, and stands for the Trigger.
	// +optional
	Workflow types.UID `json:"workflow,omitempty"`
	// Subscriber has the UID of the Trigger, and a generation that grows whenever anything
	// here changes.
	Subscriber eventingduckv1.SubscriberSpec `json:"subscriber"`
}

// Consumers returns the subscribers that have a group in the channel's log: its Subscriptions, or
// the Broker, Trigger or workflow that owns the channel.
func (s *SidestepChannelSpec) Consumers() []eventingduckv1.SubscriberSpec {
	switch {
	case s.Broker != nil:
		return []eventingduckv1.SubscriberSpec{{UID: s.Broker.UID, Name: &s.Broker.Name, Generation: 1}}
	case s.Trigger != nil:
		return []eventingduckv1.SubscriberSpec{s.Trigger.Subscriber}
	case s.Workflow != nil:
		return s.Workflow.consumers()
	}
	return s.Subscribers
}

// Ordering of a channel's deliveries.
type Ordering string

// The orderings.
const (
	Unordered Ordering = "Unordered"
	PerKey    Ordering = "PerKey"
)

// ShortCircuit of the hop to a channel's subscription.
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

	// Backend that keeps the channel's log ("embedded", "nats"); "" until the
	// log exists. Dispatchers know the channel from then on.
	// +optional
	Backend string `json:"backend,omitempty"`
	// Place is where the log is, by the IDs of backends in the ConfigMap
	// sidestep-state. It is written before a log moves on, and all dispatchers go by it.
	// +optional
	Place *Place `json:"place,omitempty"`
	// EarlyDeletion says whether dispatchers may delete a payload as soon as its one
	// subscription has settled it.
	// +optional
	EarlyDeletion EarlyDeletion `json:"earlyDeletion,omitempty"`
	// DefaultShortCircuit applies where neither spec.shortCircuit nor config-sidestep is set. It is
	// written once, when the channel is new; "": the channel is older than the present default, and
	// keeps Colocated.
	// +optional
	DefaultShortCircuit ShortCircuit `json:"defaultShortCircuit,omitempty"`
	// Lag is how many records the slowest subscription has yet to settle.
	// Looked at every 5 seconds; more rarely where there are more than 50 channels, and at least
	// once a minute.
	// +optional
	Lag *int64 `json:"lag,omitempty"`
	// OldestUnsettled is when the oldest of them was stored.
	// +optional
	OldestUnsettled *metav1.Time `json:"oldestUnsettled,omitempty"`
	// Positions are the groups of the log: one for each subscription, and for subscriptions that have
	// left and may come back. It is written before a group is made and after it is deleted, so that
	// none is forgotten.
	// +optional
	Positions []Position `json:"positions,omitempty"`
}

// Place is where a log is: see swapbackend.Place.
type Place struct {
	// Home takes new records.
	Home string `json:"home"`
	// Next takes them as soon as Home is sealed; "" unless the log is to move.
	// +optional
	Next string `json:"next,omitempty"`
	// Former hold records that have yet to be settled, the oldest first.
	// +optional
	Former []string `json:"former,omitempty"`
	// Partitions take new records; 0: there is one.
	// +optional
	Partitions int `json:"partitions,omitempty"`
	// Growing is how many there are to be, while the others are being made.
	// +optional
	Growing int `json:"growing,omitempty"`
}

// EarlyDeletion says whether payloads may be deleted as soon as their record is settled. That is
// safe where a log has only one group. Before another group is made, every dispatcher must know.
type EarlyDeletion string

// The states of EarlyDeletion; "" is not allowed.
const (
	// EarlyAllowed: there is one group, and none will be made.
	EarlyAllowed EarlyDeletion = "Allowed"
	// EarlyEnding: not any more, and dispatchers have yet to learn of it.
	EarlyEnding EarlyDeletion = "Ending"
)

// Position is a subscription's cursor in the log.
type Position struct {
	// Subscriber is the last that was known of the subscription. While it is
	// in spec.subscribers, that counts.
	Subscriber eventingduckv1.SubscriberSpec `json:"subscriber"`
	State      PositionState                 `json:"state"`
	// Group is the UID of a former subscription of the same name, whose stored events this one has adopted. Dispatchers
	// know the subscription by it.
	// +optional
	Group string `json:"group,omitempty"`
	// Restoring pauses the subscription until the other flows of its backup are there.
	// +optional
	Restoring bool `json:"restoring,omitempty"`
	// Format in which the subscription wants events, as its Subscription says: Knative
	// does not hand that on. "": it was not asked yet.
	// +optional
	Format Format `json:"format,omitempty"`
	// Step is what the subscriber's ref leads to: Knative hands on only an address. nil: it was not asked yet.
	// +optional
	Step *Step `json:"step,omitempty"`
	// Since when the subscription is gone; nil while it is not.
	// +optional
	Since *metav1.Time `json:"since,omitempty"`
}

// Format of the events that a subscription gets.
type Format string

// The formats; FormatOfChannel is the format in spec.delivery, for a Subscription without a delivery.
const (
	FormatBinary    Format = "binary"
	FormatJSON      Format = "json"
	FormatOfChannel Format = "channel"
)

// PositionState is where in its life a Position is.
type PositionState string

// The states of a Position, in their order. A subscription that comes back is
// Active again at once.
const (
	// Pending: the group is being made.
	Pending PositionState = "Pending"
	// Active: the group exists.
	Active PositionState = "Active"
	// Draining: the subscription is gone, and its stored events are still delivered.
	Draining PositionState = "Draining"
	// Held: nothing is delivered; the group is kept for the case that the
	// subscription comes back.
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
