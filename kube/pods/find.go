package pods

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/colocate"
)

// Find works out which steps run in which pods. domain is the cluster's DNS suffix, and defaults to cluster.local. self is this
// process's pod, as "namespace/name". The order of the objects does not matter.
func Find(o Objects, domain, self string) *Found {
	f := finder{
		self:     self,
		domain:   strings.ToLower(cmp.Or(domain, "cluster.local")),
		services: make(map[string]*corev1.Service, len(o.Services)),
		carriers: make(map[string]*carrier),
		named:    make(map[string][]string),
		foreign:  make(map[string]string),
		ending:   make(map[types.UID]bool),
		found:    &Found{Map: new(colocate.Map), references: make(map[string]bool)},
	}
	for _, s := range o.Services {
		f.services[key(s.Namespace, s.Name)] = s
		f.payload(s)
		f.knative(s)
	}
	for _, p := range o.Pods {
		f.pod(p)
	}
	o.Slices = f.dropForeign(o.Slices)
	for _, s := range o.Slices {
		f.slice(s)
	}
	f.findProxies(o)
	f.findServers(o)
	return f.finish()
}

func key(namespace, name string) string { return namespace + "/" + name }

type finder struct {
	self      string
	domain    string
	services  map[string]*corev1.Service
	carriers  map[string]*carrier // usable pods with a sidecar
	named     map[string][]string // host names, keyed by colocate.Service name
	foreign   map[string]string   // the name of a foreign EndpointSlice, keyed by Service
	ending    map[types.UID]bool  // pods with a terminating endpoint
	revisions []colocate.Pod      // one entry per Knative Service, representing all its pods
	refused   map[Refusal]bool
	found     *Found
}

// carrier is a pod whose sidecar can call the pod's steps.
type carrier struct {
	pod     *corev1.Pod
	sidecar int32 // the sidecar's port
	out     colocate.Pod
	// conflicting is the set of Services whose EndpointSlices disagree about this pod's port, which means that one slice is stale.
	conflicting map[string]bool
}

// refuse records why an object is skipped. Duplicates are ignored.
func (f *finder) refuse(kind, namespace, name, format string, args ...any) {
	r := Refusal{Object: kind + " " + key(namespace, name), Why: fmt.Sprintf(format, args...)}
	if f.refused == nil {
		f.refused = make(map[Refusal]bool)
	}
	f.refused[r] = true
}

// payload records whether a Service accepts payloads by reference.
func (f *finder) payload(s *corev1.Service) {
	switch v := s.Annotations[PayloadAnnotation]; v {
	case "reference":
		for _, h := range f.hosts(s) {
			f.found.references[h] = true
		}
	case "", "value":
	default:
		f.refuse("service", s.Namespace, s.Name, "annotation %s is %q: want value or reference", PayloadAnnotation, v)
	}
}

// hosts returns the names that a Service is reached by, without a port.
func (f *finder) hosts(s *corev1.Service) []string {
	base := s.Name + "." + s.Namespace
	return []string{base, base + ".svc", base + ".svc." + f.domain}
}

// pod records p as a candidate for calling steps through its sidecar. If the sidecar is unusable, it records why.
func (f *finder) pod(p *corev1.Pod) {
	c, native := sidecarOf(p)
	if c == nil || p.Labels[revisionLabel] != "" || !serving(p) {
		return
	}
	port, ok := portOf(c)
	certificate, err := certificateOf(p)
	switch {
	case p.Spec.HostNetwork:
		f.refuse("pod", p.Namespace, p.Name, "it is on the network of its host, which others share")
		return
	case !native:
		f.refuse("pod", p.Namespace, p.Name, "container %s: want an init container with restartPolicy Always, "+
			"so that it starts before the steps and ends after them", Container)
		return
	case !ok:
		f.refuse("pod", p.Namespace, p.Name, "container %s: want one port, or one that is named %s", Container, PortName)
		return
	case err != nil:
		f.refuse("pod", p.Namespace, p.Name, "container %s: %v; replace the pod", CertificateContainer, err)
		return
	}
	scheme := "http://"
	if certificate != "" {
		scheme = "https://"
	}
	f.carriers[key(p.Namespace, p.Name)] = &carrier{
		pod: p, sidecar: port, conflicting: make(map[string]bool),
		out: colocate.Pod{
			ID: string(p.UID), Name: p.Name, UID: string(p.UID), Namespace: p.Namespace, Weight: f.weight(p),
			Sidecar: scheme + net.JoinHostPort(p.Status.PodIP, strconv.Itoa(int(port))), Certificate: certificate,
			Ports: make(map[string]uint16),
		},
	}
}

// sidecarOf returns a Pod's sidecar container, or nil. It also reports whether the container is a native sidecar.
func sidecarOf(p *corev1.Pod) (c *corev1.Container, native bool) {
	for i := range p.Spec.InitContainers {
		if c := &p.Spec.InitContainers[i]; c.Name == Container {
			return c, c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways
		}
	}
	for i := range p.Spec.Containers {
		if c := &p.Spec.Containers[i]; c.Name == Container {
			return c, false
		}
	}
	return nil, false
}

// serving reports whether a Pod is running, ready and not terminating.
func serving(p *corev1.Pod) bool {
	if !p.DeletionTimestamp.IsZero() || p.Status.Phase != corev1.PodRunning || p.Status.PodIP == "" || p.UID == "" {
		return false
	}
	for i := range p.Status.Conditions {
		if c := &p.Status.Conditions[i]; c.Type == corev1.PodReady {
			return c.Status == corev1.ConditionTrue
		}
	}
	return false
}

// portOf returns the port on which a sidecar accepts dispatchers' requests.
func portOf(c *corev1.Container) (int32, bool) {
	for i := range c.Ports {
		if p := &c.Ports[i]; p.Name == PortName && tcp(&p.Protocol) {
			return p.ContainerPort, true
		}
	}
	if len(c.Ports) == 1 && tcp(&c.Ports[0].Protocol) {
		return c.Ports[0].ContainerPort, true
	}
	return 0, false
}

// tcp reports whether p is TCP, the default.
func tcp(p *corev1.Protocol) bool { return p == nil || *p == "" || *p == corev1.ProtocolTCP }

func (f *finder) weight(p *corev1.Pod) int {
	s := p.Annotations[WeightAnnotation]
	if s == "" {
		return 1
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 || n > maxWeight {
		f.refuse("pod", p.Namespace, p.Name, "annotation %s is %q: want a number, 1 to %d; 1 is taken", WeightAnnotation, s, maxWeight)
		return 1
	}
	return n
}

// slice records the zone and ports of each endpoint in s that is a pod with a sidecar.
func (f *finder) slice(s *discoveryv1.EndpointSlice) {
	f.scanEndpoints(s)
	service := f.services[key(s.Namespace, s.Labels[discoveryv1.LabelServiceName])]
	if service == nil || s.AddressType == discoveryv1.AddressTypeFQDN {
		return
	}
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		c := f.carrier(s, e)
		if c == nil || !f.selects(service) {
			continue
		}
		if e.Zone != nil {
			c.out.Zone = *e.Zone
		}
		for j := range service.Spec.Ports {
			f.port(c, service, &service.Spec.Ports[j], s)
		}
	}
}

// scanEndpoints records which pods are terminating. One EndpointSlice that says so is enough, because other objects may lag. It also takes
// this process's zone from its own endpoint. That needs no permission to read Nodes, and works before our pod is ready.
func (f *finder) scanEndpoints(s *discoveryv1.EndpointSlice) {
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		if t := e.TargetRef; t != nil && e.Conditions.Terminating != nil && *e.Conditions.Terminating {
			f.ending[t.UID] = true
		}
		if t := e.TargetRef; t != nil && e.Zone != nil && t.Kind == podKind && key(t.Namespace, t.Name) == f.self {
			f.found.Map.Zone = *e.Zone
		}
	}
}

// carrier returns the pod behind an endpoint, or nil if the pod is not ready or has no usable sidecar.
func (f *finder) carrier(s *discoveryv1.EndpointSlice, e *discoveryv1.Endpoint) *carrier {
	t := e.TargetRef
	if t == nil || t.Kind != podKind || t.Namespace != s.Namespace ||
		e.Conditions.Ready != nil && !*e.Conditions.Ready ||
		e.Conditions.Terminating != nil && *e.Conditions.Terminating {
		return nil
	}
	c := f.carriers[key(t.Namespace, t.Name)]
	if c == nil || c.pod.UID != t.UID || len(e.Addresses) == 0 {
		return nil
	}
	for _, a := range e.Addresses {
		if !has(c.pod, a) {
			return nil // the address no longer belongs to this pod
		}
	}
	return c
}

// has reports whether address is one of the Pod's IPs.
func has(p *corev1.Pod, address string) bool {
	want := net.ParseIP(address)
	if want == nil {
		return false
	}
	if want.Equal(net.ParseIP(p.Status.PodIP)) {
		return true
	}
	return slices.ContainsFunc(p.Status.PodIPs, func(i corev1.PodIP) bool { return want.Equal(net.ParseIP(i.IP)) })
}

// selects reports whether a Service's steps may be called through their pods' sidecars. The Service must lead only to the pods that it
// selects, and can opt out.
func (f *finder) selects(service *corev1.Service) bool {
	switch why := f.otherEndpoints(service); {
	case service.Spec.Type == corev1.ServiceTypeExternalName || len(service.Spec.Selector) == 0:
		f.refuse("service", service.Namespace, service.Name, "it selects no pods: its endpoints are somebody's word")
		return false
	case why != "":
		f.refuse("service", service.Namespace, service.Name, "%s", why)
		return false
	}
	return f.wanted(service)
}

// wanted reports whether a Service's ColocateAnnotation lets us call its steps through the sidecar.
func (f *finder) wanted(service *corev1.Service) bool {
	switch v := service.Annotations[ColocateAnnotation]; v {
	case "", "true":
		return true
	case "false":
		return false
	default:
		f.refuse("service", service.Namespace, service.Name, "annotation %s is %q: want true or false; false is taken", ColocateAnnotation, v)
		return false
	}
}

// portsOf resolves the Service port p. Clients use "outside" in URLs, and the pods listen on "inside". ok is false if s lacks the port.
func portsOf(service *corev1.Service, p *corev1.ServicePort, s *discoveryv1.EndpointSlice) (outside, inside int32, ok bool) {
	i := slices.IndexFunc(s.Ports, func(q discoveryv1.EndpointPort) bool {
		return q.Name != nil && *q.Name == p.Name && tcp(q.Protocol)
	})
	if !tcp(&p.Protocol) || i < 0 || s.Ports[i].Port == nil {
		return 0, 0, false
	}
	// A headless Service resolves directly to its pods, so URLs contain the pod's port and not the Service's.
	if outside, inside = p.Port, *s.Ports[i].Port; service.Spec.ClusterIP == corev1.ClusterIPNone {
		outside = inside
	}
	return outside, inside, inside >= 1 && inside <= 65535
}

// port records the pod port that a Service port maps to.
func (f *finder) port(c *carrier, service *corev1.Service, p *corev1.ServicePort, s *discoveryv1.EndpointSlice) {
	outside, number, ok := portsOf(service, p, s)
	if !ok || number == c.sidecar {
		return
	}
	name := key(service.Namespace, service.Name) + ":" + strconv.Itoa(int(outside))
	if was, twice := c.out.Ports[name]; twice && was != uint16(number) {
		c.conflicting[name] = true
	}
	c.out.Ports[name] = uint16(number)
	if f.named[name] == nil {
		for _, h := range f.hosts(service) {
			if outside != 80 {
				h = net.JoinHostPort(h, strconv.Itoa(int(outside)))
			}
			f.named[name] = append(f.named[name], h)
		}
	}
}

// finish completes and sorts the result.
func (f *finder) finish() *Found {
	m := f.found.Map
	for _, c := range f.carriers {
		for name := range c.conflicting {
			delete(c.out.Ports, name)
		}
		if len(c.out.Ports) > 0 && !f.ending[c.pod.UID] {
			m.Pods = append(m.Pods, c.out)
		}
	}
	m.Pods = append(m.Pods, f.revisions...)
	for name, hosts := range f.named {
		m.Services = append(m.Services, colocate.Service{Name: name, Hosts: hosts})
	}
	for r := range f.refused {
		f.found.Refusals = append(f.found.Refusals, r)
	}
	slices.SortFunc(m.Pods, func(a, b colocate.Pod) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(m.Services, func(a, b colocate.Service) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(f.found.Refusals, func(a, b Refusal) int {
		return cmp.Or(cmp.Compare(a.Object, b.Object), cmp.Compare(a.Why, b.Why))
	})
	return f.found
}
