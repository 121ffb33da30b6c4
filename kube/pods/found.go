package pods

import (
	"maps"
	"net/url"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/sidestep-dev/sidestep/colocate"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/servers"
	"github.com/sidestep-dev/sidestep/sequence"
)

// These names identify the sidecar in a Pod.
const (
	// Container is the name of the init container that is the sidecar.
	Container = "sidestep"
	// PortName names the port on which the sidecar accepts dispatchers' requests. It is only needed if the sidecar has several ports.
	PortName = "sidestep"
)

// The annotations that dispatchers read.
const (
	// ColocateAnnotation is set to "false" on a Service whose steps must be called through the Service's address.
	ColocateAnnotation = sequence.ColocateAnnotation
	// PayloadAnnotation on a Service selects how it receives large payloads: "reference" or "value".
	PayloadAnnotation = "sidestep.dev/payload"
	// StepsAnnotation on a Knative Service lists its steps and their ports, such as "resize=9101,caption=9102". Serving copies
	// the annotation to the corresponding Kubernetes Service.
	StepsAnnotation = "sidestep.dev/steps"
	// WeightAnnotation sets a Pod's weight for weighted load balancing, from 1 to 1000. The default is 1.
	WeightAnnotation = "sidestep.dev/weight"
)

// maxWeight bounds WeightAnnotation.
const maxWeight = 1000

// Knative sets revisionLabel on a Knative Service's pods, and routeLabel on the Kubernetes Service that provides its address.
const (
	revisionLabel = "serving.knative.dev/revision"
	routeLabel    = sequence.RouteLabel
)

// podKind is the targetRef.kind of an endpoint that is a pod.
const podKind = "Pod"

// sliceController is the managed-by label value of the EndpointSlices that Kubernetes creates for a Service's selector.
const sliceController = "endpointslice-controller.k8s.io"

// Objects are the API server's objects that Find reads. They are not changed.
type Objects struct {
	Services []*corev1.Service
	Slices   []*discoveryv1.EndpointSlice
	Pods     []*corev1.Pod
	// NoPods is set if Slices and Pods were not read.
	NoPods bool
	// NoSlipKey is true if NoPods was set because the process has no key to sign requests to sidecars.
	NoSlipKey bool
}

// Found is the result of Find. It is immutable and contains no Kubernetes types.
type Found struct {
	// Map says which steps may be called in which pods. It also has the topology zone of each pod and of this process.
	Map *colocate.Map
	// Servers lists the pods behind all Services, with or without a sidecar.
	Servers []servers.Service
	// Refusals explains why pods with a sidecar were left out of Map, and lists invalid annotations.
	Refusals []Refusal

	references map[string]bool // hosts that accept payloads by reference
	proxies    proxies
}

// Refusal explains why a Service, pod or annotation was ignored.
type Refusal struct {
	// Object is "service namespace/name" or "pod namespace/name".
	Object string
	Why    string
}

// ByReference reports whether address names a Service that is annotated to receive large payloads by reference.
func (f *Found) ByReference(address string) bool {
	if f == nil || len(f.references) == 0 {
		return false
	}
	u, err := url.Parse(address)
	return err == nil && f.references[strings.ToLower(u.Hostname())]
}

// SameReferences reports whether f and g agree on which steps take payloads by reference.
func (f *Found) SameReferences(g *Found) bool {
	var a, b map[string]bool
	if f != nil {
		a = f.references
	}
	if g != nil {
		b = g.references
	}
	return maps.Equal(a, b)
}
