package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
)

// The conditions of a SidestepChannel. Ready summarizes the conditions listed up to EventPoliciesReady. A condition's message
// says how to fix the problem.
const (
	ConditionReady = apis.ConditionReady
	// ConditionBackendReady is True when the log exists and has a group for each subscription.
	ConditionBackendReady apis.ConditionType = "BackendReady"
	// ConditionChannelServiceReady is True when the Service behind the channel's address exists.
	ConditionChannelServiceReady apis.ConditionType = "ChannelServiceReady"
	// ConditionDispatchersReady is True when every dispatcher accepts events for the channel.
	ConditionDispatchersReady apis.ConditionType = "DispatchersReady"
	// ConditionAddressable is True when status.address is set.
	ConditionAddressable apis.ConditionType = "Addressable"
	// ConditionDeadLetterSinkResolved is True when spec.delivery.deadLetterSink is unset or has been resolved to a URL.
	ConditionDeadLetterSinkResolved apis.ConditionType = "DeadLetterSinkResolved"
	// ConditionEventPoliciesReady is True when every EventPolicy for the channel is ready.
	ConditionEventPoliciesReady apis.ConditionType = "EventPoliciesReady"

	// ConditionDrained reports on the events left over from a deleted channel or subscription. It is not part of Ready.
	ConditionDrained apis.ConditionType = "Drained"
	// ConditionMoved is present while the log moves to another backend, and says what the move waits for. It is not part of Ready.
	ConditionMoved apis.ConditionType = "Moved"
	// ConditionRestored is False while a channel restored from a backup waits for other flows to be restored. It is also False
	// while the log has events that belong to no subscription. It is not part of Ready.
	ConditionRestored apis.ConditionType = "Restored"
	// ConditionTemplateFollowed is False while the channel differs from its current channelTemplate, or the template has unknown
	// fields. The message says how to change the channel. This condition is not part of Ready.
	ConditionTemplateFollowed apis.ConditionType = "TemplateFollowed"
	// ConditionEventsKept is False if the broker could delete undelivered events, or recently did. It is not part of Ready.
	ConditionEventsKept apis.ConditionType = "EventsKept"
	// ConditionKafkaSettingsUsed is False while spec.kafka is ignored because the log is not on Kafka. It is not part of Ready.
	ConditionKafkaSettingsUsed apis.ConditionType = "KafkaSettingsUsed"
	// ConditionJoinFollowed is False while spec.join is ignored or differs from the Parallel's setting. It is not part of Ready.
	ConditionJoinFollowed apis.ConditionType = "JoinFollowed"
	// ConditionBranchSubscribed is False on a branch's channel if Knative reports the Parallel as ready but has not created the
	// branch's Subscriptions. The Parallel then accepts events without that branch. This condition is not part of Ready.
	ConditionBranchSubscribed apis.ConditionType = "BranchSubscribed"
	// ConditionTrapFree is False while a step's configuration is valid but probably a mistake. It is not part of Ready.
	ConditionTrapFree apis.ConditionType = "TrapFree"
	// ConditionRunsOnce is False while the payload store cannot ensure that only one dispatcher starts each run. It applies to
	// channels with deduplicate or a schedule, and to their Broker or workflow. It is not part of Ready.
	ConditionRunsOnce apis.ConditionType = "RunsOnce"
	// ConditionCallsDurable is False while a workflow does not store the result of each call ("durability: start"), because a
	// dispatcher may be running an older release. It is not part of Ready.
	ConditionCallsDurable apis.ConditionType = "CallsDurable"
	// ConditionWithinQuota is False while the channel refuses new events, or only large ones, because its namespace has used up a
	// quota. It is not part of Ready.
	ConditionWithinQuota apis.ConditionType = "WithinQuota"
	// ConditionLimitsKept is False while a step's per-pod limit has no effect. It is not part of Ready.
	ConditionLimitsKept apis.ConditionType = "LimitsKept"
	// ConditionCircleFree is False on a Broker and its channel while the Broker's Triggers form a reply loop. It is not part of Ready.
	ConditionCircleFree apis.ConditionType = "CircleFree"
	// ConditionConfigured is False while config-sidestep has an unusable setting, such as an unreachable backend. The last good
	// configuration stays in effect. This condition is not part of Ready.
	ConditionConfigured apis.ConditionType = "Configured"
)

var conditions = apis.NewLivingConditionSet(
	ConditionBackendReady,
	ConditionChannelServiceReady,
	ConditionDispatchersReady,
	ConditionAddressable,
	ConditionDeadLetterSinkResolved,
	ConditionEventPoliciesReady,
)

// GetConditionSet implements duckv1.KRShaped.
func (*SidestepChannel) GetConditionSet() apis.ConditionSet { return conditions }

// GetStatus implements duckv1.KRShaped.
func (c *SidestepChannel) GetStatus() *duckv1.Status { return &c.Status.Status }

// GetGroupVersionKind implements kmeta.OwnerRefable.
func (*SidestepChannel) GetGroupVersionKind() schema.GroupVersionKind {
	return GroupVersion.WithKind(Kind)
}

var _ duckv1.KRShaped = (*SidestepChannel)(nil)

// Recipient returns the object that token audiences and EventPolicies refer to. That is the Broker, workflow, source or sink that
// owns the channel, or else the channel itself. An owner's metadata is returned without labels.
func (c *SidestepChannel) Recipient() (schema.GroupVersionKind, metav1.ObjectMeta) {
	if b := c.Spec.Broker; b != nil {
		return eventingv1.SchemeGroupVersion.WithKind("Broker"), metav1.ObjectMeta{Namespace: c.Namespace, Name: b.Name, UID: b.UID}
	}
	if w := c.Spec.Workflow; w != nil {
		return GroupVersion.WithKind(WorkflowKind), metav1.ObjectMeta{Namespace: c.Namespace, Name: c.Name, UID: w.Subscriber.UID}
	}
	if s := c.Spec.Stream; s != nil {
		kind := SinkKind
		if s.IsSource() {
			kind = SourceKind
		}
		return GroupVersion.WithKind(kind), metav1.ObjectMeta{Namespace: c.Namespace, Name: s.Name, UID: s.Subscriber.UID}
	}
	return c.GetGroupVersionKind(), c.ObjectMeta
}

// Conditions returns a manager for reading and setting the channel's conditions. Conditions not yet known are Unknown.
func (c *SidestepChannel) Conditions() apis.ConditionManager { return conditions.Manage(c.GetStatus()) }

// MarkEventPoliciesTrue implements auth.EventPolicyStatusMarker.
func (s *SidestepChannelStatus) MarkEventPoliciesTrue() {
	conditions.Manage(&s.Status).MarkTrue(ConditionEventPoliciesReady)
}

// MarkEventPoliciesTrueWithReason implements auth.EventPolicyStatusMarker.
func (s *SidestepChannelStatus) MarkEventPoliciesTrueWithReason(reason, format string, args ...any) {
	conditions.Manage(&s.Status).MarkTrueWithReason(ConditionEventPoliciesReady, reason, format, args...)
}

// MarkEventPoliciesFailed implements auth.EventPolicyStatusMarker.
func (s *SidestepChannelStatus) MarkEventPoliciesFailed(reason, format string, args ...any) {
	conditions.Manage(&s.Status).MarkFalse(ConditionEventPoliciesReady, reason, format, args...)
}

// MarkEventPoliciesUnknown implements auth.EventPolicyStatusMarker.
func (s *SidestepChannelStatus) MarkEventPoliciesUnknown(reason, format string, args ...any) {
	conditions.Manage(&s.Status).MarkUnknown(ConditionEventPoliciesReady, reason, format, args...)
}
