package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
)

// SidestepWorkflow runs an Open Workflow Specification file. The controller creates a SidestepChannel with the same name for it.
//
// +kubebuilder:object:root=true
type SidestepWorkflow struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Spec   SidestepWorkflowSpec   `json:"spec"`
	Status SidestepWorkflowStatus `json:"status,omitempty"`
}

// SidestepWorkflowSpec holds the workflow file. Settings go in the file's document.metadata, just as in standalone mode.
type SidestepWorkflowSpec struct {
	// Definition is the workflow file. It is a string because kubectl would parse the YAML key "on" as the boolean true.
	Definition string `json:"definition"`
	// Env overrides the definition's $env values. It is a pointer because a plain map would break callers that use == on the spec.
	// +optional
	Env *map[string]string `json:"env,omitempty"`
}

// SidestepWorkflowStatus is a workflow's observed state. The controller alone writes it.
type SidestepWorkflowStatus struct {
	duckv1.Status                             `json:",inline"`
	duckv1.AddressStatus                      `json:",inline"`
	eventingduckv1.AppliedEventPoliciesStatus `json:",inline"`

	// Auth names the service account that the workflow authenticates as, so that EventPolicies can refer to the workflow.
	// +optional
	Auth *duckv1.AuthStatus `json:"auth,omitempty"`
}

// SidestepWorkflowList is a list of SidestepWorkflows.
//
// +kubebuilder:object:root=true
type SidestepWorkflowList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`

	Items []SidestepWorkflow `json:"items"`
}

// WorkflowOfChannel is the last valid definition of a SidestepWorkflow, with its references resolved.
type WorkflowOfChannel struct {
	// Definition is the workflow file as JSON, or "" until its references are first resolved. Until then the channel accepts no
	// events, but already has an address, so that two workflows can refer to each other.
	// +optional
	Definition string `json:"definition,omitempty"`
	// Hosts lists the hosts that the workflow may call.
	// +optional
	Hosts []string `json:"hosts,omitempty"`
	// Broker is "namespace/name" of the channel of the workflow's Broker.
	// +optional
	Broker string `json:"broker,omitempty"`
	// Listens holds the filters for Broker events that runs may wait for, including runs of earlier definitions.
	// +optional
	Listens []Listen `json:"listens,omitempty"`
	// Targets holds the addresses of the steps and flows that the workflow's tasks refer to.
	// +optional
	Targets map[string]duckv1.Addressable `json:"targets,omitempty"`
	// Durability is "calls" or "start". While an older dispatcher may be running it is "", which means "start".
	// +optional
	Durability string `json:"durability,omitempty"`
	// BackoffMax is the delivery.backoffMax of Subscriber.
	// +optional
	BackoffMax string `json:"backoffMax,omitempty"`
	// Subscriber holds the workflow's UID, name, reply, delivery and identity. Its generation increases whenever this struct changes.
	Subscriber eventingduckv1.SubscriberSpec `json:"subscriber"`
}

// Listen is a filter for events that workflow runs may wait for: see flow.Listen.
type Listen struct {
	Filter string `json:"filter"`
	// +optional
	Attributes map[string]string `json:"attributes,omitempty"`
	// Until is set if the current definition no longer has this filter. Older runs may still use the filter until that time.
	// +optional
	Until *metav1.Time `json:"until,omitempty"`
}

// consumers returns the workflow's subscriber, leaving out the reply address. An older dispatcher without workflow support would
// forward the stored runs to that address. With no reply address, such a dispatcher reads nothing.
func (w *WorkflowOfChannel) consumers() []eventingduckv1.SubscriberSpec {
	if w.Definition == "" {
		return nil
	}
	return []eventingduckv1.SubscriberSpec{{UID: w.Subscriber.UID, Name: w.Subscriber.Name, Generation: w.Subscriber.Generation}}
}

// The conditions of a SidestepWorkflow, besides ConditionAddressable and ConditionEventPoliciesReady. Ready summarizes them all.
const (
	// ConditionDefinitionValid is True when spec.definition is valid. Otherwise the message gives the line of each error.
	ConditionDefinitionValid apis.ConditionType = "DefinitionValid"
	// ConditionReferencesResolved is True when the workflow's Broker, targets, reply and dead letter sink all have addresses.
	ConditionReferencesResolved apis.ConditionType = "ReferencesResolved"
	// ConditionChannelReady is True when every dispatcher runs the definition and routes the matching Broker events to it.
	ConditionChannelReady apis.ConditionType = "ChannelReady"
)

var workflowConditions = apis.NewLivingConditionSet(
	ConditionDefinitionValid,
	ConditionReferencesResolved,
	ConditionChannelReady,
	ConditionAddressable,
	ConditionEventPoliciesReady,
)

// GetGroupVersionKind implements kmeta.OwnerRefable.
func (*SidestepWorkflow) GetGroupVersionKind() schema.GroupVersionKind {
	return GroupVersion.WithKind(WorkflowKind)
}

// Conditions returns a manager for reading and setting the workflow's conditions.
func (w *SidestepWorkflow) Conditions() apis.ConditionManager {
	return workflowConditions.Manage(&w.Status.Status)
}
