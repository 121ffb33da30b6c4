package pods

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
)

// With either annotation, Cilium spreads a Service's calls over several clusters.
const (
	ciliumGlobal    = "service.cilium.io/global"
	ciliumGlobalOld = "io.cilium/global-service"
)

// isForeign reports whether s was made by something other than the controller that follows a Service's selector.
func isForeign(s *discoveryv1.EndpointSlice) bool {
	return s.Labels[discoveryv1.LabelManagedBy] != sliceController
}

// dropForeign returns the EndpointSlices that are not foreign, and records which Services have a foreign slice.
func (f *finder) dropForeign(all []*discoveryv1.EndpointSlice) (trusted []*discoveryv1.EndpointSlice) {
	for _, s := range all {
		if !isForeign(s) {
			trusted = append(trusted, s)
			continue
		}
		service := key(s.Namespace, s.Labels[discoveryv1.LabelServiceName])
		f.foreign[service] = max(f.foreign[service], s.Name) // max() makes the choice independent of the slices' order
	}
	return trusted
}

// otherEndpoints returns why a Service leads to more than the pods that it selects, or "" if it does not.
func (f *finder) otherEndpoints(s *corev1.Service) string {
	if strings.EqualFold(s.Annotations[ciliumGlobal], "true") || strings.EqualFold(s.Annotations[ciliumGlobalOld], "true") {
		return "it is a global Service of Cilium"
	}
	if name, ok := f.foreign[key(s.Namespace, s.Name)]; ok {
		return "its EndpointSlice " + name + " was not made by Kubernetes for its selector"
	}
	return ""
}
