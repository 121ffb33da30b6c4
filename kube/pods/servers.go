package pods

import (
	"cmp"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/servers"
)

// directAnnotation is "false" on a Service that must be called by its URL, and never directly at one of its pods.
const directAnnotation = "sidestep.dev/direct"

// findServers records the pods behind each port of each Service. If the pods must not be called directly, it records why instead.
func (f *finder) findServers(o Objects) {
	pods, slicesOf := make(map[string]*corev1.Pod), make(map[string][]*discoveryv1.EndpointSlice, len(o.Slices))
	for _, p := range o.Pods {
		pods[key(p.Namespace, p.Name)] = p
	}
	for _, s := range o.Slices {
		if s.AddressType != discoveryv1.AddressTypeFQDN {
			name := key(s.Namespace, s.Labels[discoveryv1.LabelServiceName])
			slicesOf[name] = append(slicesOf[name], s)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(f.services)) {
		s := f.services[name]
		add := func(port string, out servers.Service) {
			for _, h := range slices.Backward(f.hosts(s)) {
				out.Origins = append(out.Origins, egress.Origin{Host: h, Port: port})
			}
			f.found.Servers = append(f.found.Servers, out)
		}
		byPort, doubt := f.podsOf(s, slicesOf[name], pods)
		if why := cmp.Or(f.byURL(s, &o), f.otherEndpoints(s), doubt); why != "" {
			add("", servers.Service{ByURL: why})
			continue
		}
		for _, port := range slices.Sorted(maps.Keys(byPort)) {
			add(strconv.Itoa(int(port)), servers.Service{Pods: distinct(byPort[port], strings.Contains(s.Spec.ClusterIP, ":"))})
		}
	}
}

// byURL returns why calls must go through the Service's URL. It returns "" if calling a pod directly would behave the same.
func (f *finder) byURL(s *corev1.Service, o *Objects) string {
	for _, name := range []string{directAnnotation, ColocateAnnotation} {
		if v := s.Annotations[name]; v != "" && v != "true" {
			return "its annotation " + name + " says so"
		}
	}
	switch spec := &s.Spec; {
	case s.Labels[routeLabel] != "" || s.Labels[revisionLabel] != "":
		return "it is a Knative Service, and its gateway is not skipped"
	case spec.Type == corev1.ServiceTypeExternalName:
		return "it is an ExternalName"
	case len(spec.Selector) == 0:
		return "it has no selector"
	case spec.SessionAffinity == corev1.ServiceAffinityClientIP:
		return "it has sessionAffinity"
	case spec.InternalTrafficPolicy != nil && *spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal:
		return "it has internalTrafficPolicy: Local"
	case spec.TrafficDistribution != nil:
		return "it has a trafficDistribution"
	case o.NoSlipKey:
		return "dispatchers do not read Pods, as their --slip-key-file is empty"
	case o.NoPods:
		return "dispatchers do not read Pods; set dispatcher.readPods in the Helm chart"
	case f.found.proxies.all || f.found.proxies.hosts[s.Name+"."+s.Namespace]:
		return "its calls pass a mesh"
	}
	return ""
}

// podsOf returns a Service's ready pods, keyed by the port that clients use. If they must not be called directly, doubt says why.
func (f *finder) podsOf(s *corev1.Service, all []*discoveryv1.EndpointSlice, pods map[string]*corev1.Pod) (_ map[int32][]servers.Pod, doubt string) {
	byPort := make(map[int32][]servers.Pod)
	for _, p := range s.Spec.Ports {
		if tcp(&p.Protocol) && s.Spec.ClusterIP != corev1.ClusterIPNone {
			byPort[p.Port] = nil
		}
	}
	for _, slice := range all {
		for _, e := range slice.Endpoints {
			t, weight := e.TargetRef, 1
			if t == nil || t.Kind != podKind || t.Namespace != s.Namespace || len(e.Addresses) == 0 || f.ending[t.UID] ||
				e.Conditions.Ready != nil && !*e.Conditions.Ready {
				continue
			}
			if e.Hints != nil { // if several reasons apply, max() makes the choice independent of the endpoints' order
				doubt = max(doubt, "its endpoints have topology hints")
			}
			if p := pods[key(t.Namespace, t.Name)]; p != nil {
				if weight = f.weight(p); p.Spec.HostNetwork {
					doubt = max(doubt, "a pod is on the network of its host")
				}
			}
			for _, p := range s.Spec.Ports {
				if outside, inside, ok := portsOf(s, &p, slice); ok {
					address := net.JoinHostPort(e.Addresses[0], strconv.Itoa(int(inside)))
					byPort[outside] = append(byPort[outside], servers.Pod{ID: cmp.Or(string(t.UID), address), Name: t.Name, Address: address, Weight: weight})
				}
			}
		}
	}
	return byPort, doubt
}

// distinct sorts pods, and keeps one address of each. A dual-stack pod keeps the address in the Service's IP family.
func distinct(pods []servers.Pod, ipv6 bool) []servers.Pod {
	slices.SortFunc(pods, func(a, b servers.Pod) int {
		if ipv6 { // reverse the order to put IPv6 addresses first, because their "[" sorts after all digits
			a.Address, b.Address = b.Address, a.Address
		}
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Address, b.Address), cmp.Compare(a.Name, b.Name))
	})
	return slices.CompactFunc(pods, func(a, b servers.Pod) bool { return a.ID == b.ID })
}
