package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
)

// SidestepWorkflow runs a file of the Open Workflow Specification. The controller makes a SidestepChannel of its name.
//
// +kubebuilder:object:root=true
type SidestepWorkflow struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Spec   SidestepWorkflowSpec   `json:"spec"`
	Status SidestepWorkflowStatus `json:"status,omitempty"`
}

// SidestepWorkflowSpec has the file. Its settings are in its document.metadata, as without a cluster.
type SidestepWorkflowSpec struct {
	// Definition is the file as text, since kubectl would read its key "on" as true.
	Definition string `json:"definition"`
	// Env overrides the values of $env that the definition declares. A pointer keeps the spec comparable, as it was released.
	// +optional
	Env *map[string]string `json:"env,omitempty"`
}

// SidestepWorkflowStatus is a workflow's observed state. The controller alone writes it.
type SidestepWorkflowStatus struct {
	duckv1.Status                             `json:",inline"`
	duckv1.AddressStatus                      `json:",inline"`
	eventingduckv1.AppliedEventPoliciesStatus `json:",inline"`

	// Auth names the account whose tokens the workflow shows, for EventPolicies that refer to it.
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

// WorkflowOfChannel is the last definition of a SidestepWorkflow that was valid, with its references resolved.
type WorkflowOfChannel struct {
	// Definition is the file as JSON. It is "" until the references have been resolved once: the channel has an address by
	// then, so that two workflows can name each other, but takes no events.
	// +optional
	Definition string `json:"definition,omitempty"`
	// Hosts may be called.
	// +optional
	Hosts []string `json:"hosts,omitempty"`
	// Broker is "namespace/name" of the channel of the workflow's Broker.
	// +optional
	Broker string `json:"broker,omitempty"`
	// Listens choose the events of the Broker that runs may wait for, also runs of former definitions.
	// +optional
	Listens []Listen `json:"listens,omitempty"`
	// Targets are the steps and flows that tasks name.
	// +optional
	Targets map[string]duckv1.Addressable `json:"targets,omitempty"`
	// Durability is "calls" or "start". It is "" while an older dispatcher may run, which counts as "start".
	// +optional
	Durability string `json:"durability,omitempty"`
	// BackoffMax belongs to the Subscriber's delivery.
	// +optional
	BackoffMax string `json:"backoffMax,omitempty"`
	// Subscriber has the UID and name of the SidestepWorkflow, its reply, delivery and identity, and a generation that grows
	// whenever anything here changes.
	Subscriber eventingduckv1.SubscriberSpec `json:"subscriber"`
}

// Listen is a flow.Listen.
type Listen struct {
	Filter string `json:"filter"`
	// +optional
	Attributes map[string]string `json:"attributes,omitempty"`
	// Until is set if an edit has removed the filter: by then no run has it any more.
	// +optional
	Until *metav1.Time `json:"until,omitempty"`
}

// consumers leaves out the reply. A dispatcher that knows no workflows then finds nothing to deliver to, and reads no event;
// else it would pass stored runs on to the reply.
func (w *WorkflowOfChannel) consumers() []eventingduckv1.SubscriberSpec {
	if w.Definition == "" {
		return nil
	}
	return []eventingduckv1.SubscriberSpec{{UID: w.Subscriber.UID, Name: w.Subscriber.Name, Generation: w.Subscriber.Generation}}
}

// The conditions of a SidestepWorkflow, beside ConditionAddressable and ConditionEventPoliciesReady. Ready sums them up.
const (
	// ConditionDefinitionValid: spec.definition has no mistake. The message names the line of each.
	ConditionDefinitionValid apis.ConditionType = "DefinitionValid"
	// ConditionReferencesResolved: its Broker, targets, reply and dead letter sink have addresses.
	ConditionReferencesResolved apis.ConditionType = "ReferencesResolved"
	// ConditionChannelReady: every dispatcher runs the definition, and brings it the events of its Broker that it wants.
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

// Conditions returns the workflow's conditions, to read and to set.
func (w *SidestepWorkflow) Conditions() apis.ConditionManager {
	return workflowConditions.Manage(&w.Status.Status)
}
