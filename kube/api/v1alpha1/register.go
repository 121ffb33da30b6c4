package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// The API names of SidestepChannel.
const (
	Group    = "messaging.sidestep.dev"
	Version  = "v1alpha1"
	Kind     = "SidestepChannel"
	Resource = "sidestepchannels"
)

// WorkflowKind is the kind of a SidestepWorkflow.
const WorkflowKind = "SidestepWorkflow"

// The kinds that read and write the user's own topics and streams.
const (
	SourceKind = "SidestepSource"
	SinkKind   = "SidestepSink"
)

// RoleLabel names the role of each object that Sidestep creates for channels and sidecars.
const RoleLabel = "messaging.sidestep.dev/role"

// GroupVersion is the API group and version of this package's kinds.
var GroupVersion = schema.GroupVersion{Group: Group, Version: Version}

// AddToScheme adds the kinds of this package to a scheme.
func AddToScheme(s *runtime.Scheme) error {
	s.AddKnownTypes(GroupVersion, &SidestepChannel{}, &SidestepChannelList{}, &SidestepWorkflow{}, &SidestepWorkflowList{})
	s.AddKnownTypes(GroupVersion, &SidestepSource{}, &SidestepSourceList{}, &SidestepSink{}, &SidestepSinkList{})
	metav1.AddToGroupVersion(s, GroupVersion)
	return nil
}
