package pods

import (
	"maps"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
)

// meshAnnotations are the annotations with which Istio, its ambient mode, Linkerd, Consul and Kuma mark a Pod whose
// traffic passes their proxies.
var meshAnnotations = []string{
	"sidecar.istio.io/status", "ambient.istio.io/redirection", "linkerd.io/proxy-version",
	"consul.hashicorp.com/connect-inject-status", "kuma.io/sidecar-injected",
}

// meshedAnnotation replaces meshAnnotations in cached Pods, because their values are long.
const meshedAnnotation = "meshed"

func inMesh(p *corev1.Pod) bool {
	return p.Annotations[meshedAnnotation] != "" || slices.ContainsFunc(meshAnnotations, func(key string) bool {
		says := p.Annotations[key]
		return says != "" && says != "disabled" // "disabled" opts a Pod out of Istio's ambient mode
	})
}

// keepMesh marks the cached copy of a Pod that is in a mesh.
func keepMesh(p, kept *corev1.Pod) *corev1.Pod {
	if inMesh(p) {
		if kept.Annotations == nil {
			kept.Annotations = make(map[string]string, 1)
		}
		kept.Annotations[meshedAnnotation] = "true"
	}
	return kept
}

// proxies says which steps are called through a proxy.
type proxies struct {
	all   bool // this process is in a mesh
	hosts map[string]bool
	// routes holds the host names of Knative Services. meshed holds the namespaces in which some Knative pod is in a service mesh.
	routes, meshed map[string]bool
}

// findProxies records the hosts that are behind a proxy: Knative Services, and Services with a Pod in a mesh.
func (f *finder) findProxies(o Objects) {
	found := &f.found.proxies
	meshed := make(map[string]bool)
	for _, p := range o.Pods {
		if inMesh(p) {
			meshed[key(p.Namespace, p.Name)] = true
		}
	}
	*found = proxies{meshed[f.self], make(map[string]bool), make(map[string]bool), make(map[string]bool)}
	note := func(s *corev1.Service) {
		for _, h := range f.hosts(s) {
			found.hosts[h], found.routes[h] = true, s.Labels[routeLabel] != ""
		}
	}
	for _, s := range o.Services {
		if s.Labels[routeLabel] != "" || s.Labels[revisionLabel] != "" {
			note(s)
		}
	}
	for _, s := range o.Slices {
		service := f.services[key(s.Namespace, s.Labels[discoveryv1.LabelServiceName])]
		if service != nil && slices.ContainsFunc(s.Endpoints, func(e discoveryv1.Endpoint) bool {
			return e.TargetRef != nil && e.TargetRef.Kind == podKind && meshed[key(s.Namespace, e.TargetRef.Name)]
		}) {
			note(service)
			if service.Labels[revisionLabel] != "" {
				found.meshed[s.Namespace] = true
			}
		}
	}
}

// BehindProxy reports whether a subscriber is known to be called through a proxy: its URL names a Knative Service or a
// Service with a Pod in a mesh, or this process is in a mesh.
func (f *Found) BehindProxy(address string) bool {
	if f == nil {
		return false
	}
	u, err := url.Parse(address)
	return f.proxies.all || err == nil && f.proxies.hosts[strings.ToLower(u.Hostname())]
}

// IsKnative reports whether a URL names a Knative Service.
func (f *Found) IsKnative(address string) bool {
	u, err := url.Parse(address)
	return f != nil && err == nil && f.proxies.routes[strings.ToLower(u.Hostname())]
}

// ServingInMesh reports whether this process, or any Knative Serving pod in the namespace, is in a service mesh.
func (f *Found) ServingInMesh(namespace string) bool {
	return f != nil && (f.proxies.all || f.proxies.meshed[namespace])
}

// SameProxies reports whether f and g agree on which steps are behind a proxy.
func (f *Found) SameProxies(g *Found) bool {
	var a, b proxies
	if f != nil {
		a = f.proxies
	}
	if g != nil {
		b = g.proxies
	}
	return a.all == b.all && (a.all || maps.Equal(a.hosts, b.hosts) && maps.Equal(a.meshed, b.meshed))
}
