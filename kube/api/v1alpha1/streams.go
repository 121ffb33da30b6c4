package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
)

// SidestepSource feeds a flow from Kafka topics or a JetStream stream. It owns the SidestepChannel NAME-kn-source.
//
// +kubebuilder:object:root=true
type SidestepSource struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Spec   SidestepSourceSpec   `json:"spec"`
	Status SidestepSourceStatus `json:"status,omitempty"`
}

// SidestepSourceSpec has either BootstrapServers and Topics, or NATS.
type SidestepSourceSpec struct {
	BootstrapServers []string   `json:"bootstrapServers,omitempty"`
	Topics           []string   `json:"topics,omitempty"`
	NATS             NATSSource `json:"nats,omitzero"`
	// ConsumerGroup names the Kafka group or the durable JetStream consumer. It is immutable.
	ConsumerGroup string `json:"consumerGroup,omitempty"`
	// InitialOffset is where a new group starts: earliest, or latest (the default).
	InitialOffset string     `json:"initialOffset,omitempty"`
	Auth          StreamAuth `json:"auth,omitzero"`
	Sink          SourceSink `json:"sink"`
}

// NATSSource names a JetStream stream. Without Subjects, the whole stream is read.
type NATSSource struct {
	URL      string   `json:"url"`
	Stream   string   `json:"stream"`
	Subjects []string `json:"subjects,omitempty"`
}

// SourceSink names a flow in the source's namespace.
type SourceSink struct {
	Ref duckv1.KReference `json:"ref"`
}

// StreamAuth names the Secret with the login, in the same form as Knative's KafkaSink.
type StreamAuth struct {
	Secret StreamSecret `json:"secret"`
}

// StreamSecret refers to a Secret.
type StreamSecret struct {
	Ref SecretRef `json:"ref"`
}

// SecretRef names a Secret in the object's namespace.
type SecretRef struct {
	Name string `json:"name"`
}

// SidestepSourceStatus is a source's observed state. The controller alone writes it.
type SidestepSourceStatus struct {
	duckv1.Status `json:",inline"`

	// SinkURI is the address of the flow that gets the records.
	SinkURI *apis.URL `json:"sinkUri,omitempty"`
	// ConsumerGroup is the group in use, which the server's own tools ask for.
	ConsumerGroup string `json:"consumerGroup,omitempty"`
	// Lag is how many records the group is behind, or nil if that is unknown.
	Lag *int64 `json:"lag,omitempty"`
	// Auth names the source's service account, so that EventPolicies can refer to the source.
	Auth *duckv1.AuthStatus `json:"auth,omitempty"`
}

// SidestepSourceList is a list of SidestepSources.
//
// +kubebuilder:object:root=true
type SidestepSourceList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`

	Items []SidestepSource `json:"items"`
}

// SidestepSink writes the events that it gets to a Kafka topic or a JetStream subject. It owns the SidestepChannel NAME-kn-sink.
//
// +kubebuilder:object:root=true
type SidestepSink struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Spec   SidestepSinkSpec   `json:"spec"`
	Status SidestepSinkStatus `json:"status,omitempty"`
}

// SidestepSinkSpec has either BootstrapServers and Topic, or NATS.
type SidestepSinkSpec struct {
	BootstrapServers []string   `json:"bootstrapServers,omitempty"`
	Topic            string     `json:"topic,omitempty"`
	NATS             NATSSink   `json:"nats,omitzero"`
	Auth             StreamAuth `json:"auth,omitzero"`
}

// NATSSink names a subject of a JetStream stream.
type NATSSink struct {
	URL     string `json:"url"`
	Subject string `json:"subject"`
}

// SidestepSinkStatus is a sink's observed state. The controller alone writes it.
type SidestepSinkStatus struct {
	duckv1.Status                             `json:",inline"`
	duckv1.AddressStatus                      `json:",inline"`
	eventingduckv1.AppliedEventPoliciesStatus `json:",inline"`
}

// SidestepSinkList is a list of SidestepSinks.
//
// +kubebuilder:object:root=true
type SidestepSinkList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`

	Items []SidestepSink `json:"items"`
}

// StreamOfChannel is the last valid spec of the SidestepSource or SidestepSink that owns a channel. It has either Source or Sink.
type StreamOfChannel struct {
	// Name of the owner, in the channel's namespace.
	Name   string              `json:"name"`
	Source *SidestepSourceSpec `json:"source,omitempty"`
	Sink   *SidestepSinkSpec   `json:"sink,omitempty"`
	// FlowURI is the address of a source's flow. It is not Subscriber's reply, because an older dispatcher would deliver to that.
	FlowURI *apis.URL `json:"flowUri,omitempty"`
	// Subscriber holds the owner's UID, and a generation that increases whenever this struct changes.
	Subscriber eventingduckv1.SubscriberSpec `json:"subscriber"`
}

// IsSource reports whether the channel belongs to a SidestepSource. s may be nil.
func (s *StreamOfChannel) IsSource() bool { return s != nil && s.Source != nil }

// The conditions that only sources and sinks have.
const (
	// ConditionSpecValid is False while the spec has mistakes, which the message lists.
	ConditionSpecValid apis.ConditionType = "SpecValid"
	// ConditionStreaming is True when the dispatchers can read the source into its flow, or write the sink.
	ConditionStreaming apis.ConditionType = "Streaming"
)

var (
	sourceConditions = apis.NewLivingConditionSet(ConditionSpecValid, ConditionReferencesResolved, ConditionChannelReady, ConditionStreaming)
	sinkConditions   = apis.NewLivingConditionSet(
		ConditionSpecValid, ConditionChannelReady, ConditionAddressable, ConditionEventPoliciesReady, ConditionStreaming)
)

// GetGroupVersionKind implements kmeta.OwnerRefable.
func (*SidestepSource) GetGroupVersionKind() schema.GroupVersionKind {
	return GroupVersion.WithKind(SourceKind)
}

// GetGroupVersionKind implements kmeta.OwnerRefable.
func (*SidestepSink) GetGroupVersionKind() schema.GroupVersionKind {
	return GroupVersion.WithKind(SinkKind)
}

// GetStatus returns the part of the status that all Knative objects have.
func (s *SidestepSource) GetStatus() *duckv1.Status { return &s.Status.Status }

// GetStatus returns the part of the status that all Knative objects have.
func (s *SidestepSink) GetStatus() *duckv1.Status { return &s.Status.Status }

// Conditions returns a manager for reading and setting the source's conditions.
func (s *SidestepSource) Conditions() apis.ConditionManager {
	return sourceConditions.Manage(s.GetStatus())
}

// Conditions returns a manager for reading and setting the sink's conditions.
func (s *SidestepSink) Conditions() apis.ConditionManager {
	return sinkConditions.Manage(s.GetStatus())
}
