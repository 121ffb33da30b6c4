package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
)

// The conditions of a SidestepChannel. Ready sums up the conditions that follow it. Each
// condition's message tells a user the remedy.
const (
	ConditionReady = apis.ConditionReady
	// ConditionBackendReady: the log exists, and a group for each subscription.
	ConditionBackendReady apis.ConditionType = "BackendReady"
	// ConditionChannelServiceReady: the Service behind the address exists.
	ConditionChannelServiceReady apis.ConditionType = "ChannelServiceReady"
	// ConditionDispatchersReady: every dispatcher takes events for the channel.
	ConditionDispatchersReady apis.ConditionType = "DispatchersReady"
	// ConditionAddressable: status.address is set.
	ConditionAddressable apis.ConditionType = "Addressable"
	// ConditionDeadLetterSinkResolved: spec.delivery.deadLetterSink is a URL
	// by now, or there is none.
	ConditionDeadLetterSinkResolved apis.ConditionType = "DeadLetterSinkResolved"
	// ConditionEventPoliciesReady: every EventPolicy for the channel is.
	ConditionEventPoliciesReady apis.ConditionType = "EventPoliciesReady"

	// ConditionDrained is there while something is being removed, and says
	// how far that is. It is not part of Ready.
	ConditionDrained apis.ConditionType = "Drained"
	// ConditionMoved is there while the log is on its way to another backend, and names the step that
	// the move waits for. It is not part of Ready.
	ConditionMoved apis.ConditionType = "Moved"
	// ConditionRestored is False while a restored channel waits for other flows, or its log has events that no subscription
	// owns. It is not part of Ready.
	ConditionRestored apis.ConditionType = "Restored"
	// ConditionTemplateFollowed is False while the channel differs from the current channelTemplate
	// that it was made from, and says how to change it; also while that template has fields that no
	// channel has. It is not part of Ready.
	ConditionTemplateFollowed apis.ConditionType = "TemplateFollowed"
	// ConditionEventsKept is False while the broker could remove accepted events before they
	// are delivered, or has done so lately. It is not part of Ready.
	ConditionEventsKept apis.ConditionType = "EventsKept"
	// ConditionKafkaSettingsUsed is False while spec.kafka has no effect, as the log is on another
	// backend. It is not part of Ready.
	ConditionKafkaSettingsUsed apis.ConditionType = "KafkaSettingsUsed"
	// ConditionJoinFollowed is False while spec.join has no effect, or not the effect that its
	// Parallel asks for. It is not part of Ready.
	ConditionJoinFollowed apis.ConditionType = "JoinFollowed"
	// ConditionBranchSubscribed is False on the channel of a branch that Knative has left without Subscriptions, although it
	// calls the Parallel ready. The Parallel takes events without that branch. It is not part of Ready.
	ConditionBranchSubscribed apis.ConditionType = "BranchSubscribed"
	// ConditionTrapFree is False while a step of the channel most likely does not do what its author
	// meant. It is not part of Ready.
	ConditionTrapFree apis.ConditionType = "TrapFree"
	// ConditionRunsOnce is False, on a channel with deduplicate or a schedule and on its Broker or workflow, while the payload
	// store cannot decide which dispatcher begins a run. It is not part of Ready.
	ConditionRunsOnce apis.ConditionType = "RunsOnce"
	// ConditionCallsDurable is False on a workflow that runs with "durability: start" only because a dispatcher may be of an
	// older release. It is not part of Ready.
	ConditionCallsDurable apis.ConditionType = "CallsDurable"
	// ConditionWithinQuota is False while the channel's namespace has used up a quota, and
	// the channel so takes no new events, or no large ones. It is not part of Ready.
	ConditionWithinQuota apis.ConditionType = "WithinQuota"
	// ConditionCircleFree is False, on a Broker and its channel, while Triggers answer each other in
	// a circle. It is not part of Ready.
	ConditionCircleFree apis.ConditionType = "CircleFree"
	// ConditionConfigured is False while config-sidestep has something in it
	// that cannot be used, a backend that cannot be reached for instance: the last good configuration is in effect. It is not
	// part of Ready.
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

// Recipient returns the object that senders address: the channel, or the Broker or workflow that it belongs to,
// without its labels. Tokens are for its audience, and EventPolicies name it.
func (c *SidestepChannel) Recipient() (schema.GroupVersionKind, metav1.ObjectMeta) {
	if b := c.Spec.Broker; b != nil {
		return eventingv1.SchemeGroupVersion.WithKind("Broker"), metav1.ObjectMeta{Namespace: c.Namespace, Name: b.Name, UID: b.UID}
	}
	if w := c.Spec.Workflow; w != nil {
		return GroupVersion.WithKind(WorkflowKind), metav1.ObjectMeta{Namespace: c.Namespace, Name: c.Name, UID: w.Subscriber.UID}
	}
	return c.GetGroupVersionKind(), c.ObjectMeta
}

// Conditions returns the channel's conditions, to read and to set. Conditions not yet known are Unknown.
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
