package v1alpha1

import (
	"strings"

	duckv1 "knative.dev/pkg/apis/duck/v1"
)

// Step holds the annotations of the object that a subscriber's ref points to. Reading them from the Service at the subscriber's
// address could be wrong: all JobSinks share one Service, and Knative Serving leaves removed annotations on its Services.
type Step struct {
	// Generation is the subscription's generation when its ref was read.
	Generation int64 `json:"generation"`
	// Ref is the object that the annotations come from. If nil, dispatchers read the Service at the subscriber's address.
	// +optional
	Ref *ObjectRef `json:"ref,omitempty"`
	// URL is the address that Ref resolved to.
	// +optional
	URL string `json:"url,omitempty"`
	// Annotations holds the object's step-related annotations.
	// +optional
	Annotations map[string]string `json:"annotations,omitempty"`
}

// ObjectRef names an object in the channel's namespace.
type ObjectRef struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Name       string `json:"name"`
}

// StepRef returns the object to read a subscriber's annotations from. It returns nil if r is nil or refers to:
//   - a Service, which dispatchers watch themselves
//   - a channel, Broker or flow, which has no step annotations
//   - an object in another namespace, whose annotations must not be copied
func StepRef(r *duckv1.KReference, namespace string) *ObjectRef {
	if r == nil || r.Namespace != "" && r.Namespace != namespace {
		return nil
	}
	switch group, _, _ := strings.Cut(r.APIVersion, "/"); group {
	case "", "v1", Group, "messaging.knative.dev", "flows.knative.dev":
		return nil
	case "eventing.knative.dev":
		if r.Kind == "Broker" {
			return nil
		}
	}
	return &ObjectRef{APIVersion: r.APIVersion, Kind: r.Kind, Name: r.Name}
}
