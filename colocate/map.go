package colocate

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
)

// Map describes which Services' steps run in which pods. It must not be modified after it is passed to SetMap.
type Map struct {
	Services []Service
	Pods     []Pod
	// Zone is this process's zone, or "" if unknown. Pods in the same zone are preferred while they have spare capacity.
	Zone string
}

// Service is a Kubernetes Service whose pods have a sidecar, and which has not opted out of colocation.
type Service struct {
	// Name is "namespace/name".
	Name string
	// Hosts lists the names by which subscriber URLs refer to this Service, as host:port (no port for 80). If two Services list the same
	// host, it is ignored.
	//
	// An entry may also name a step, as in "host/resize". The URL http://host/resize/small then means the path /small of step "resize".
	Hosts []string
}

// Pod is a pod with a sidecar.
type Pod struct {
	// ID identifies the pod within this process. It is the pod's UID, if the pod has one.
	ID string
	// Name is shown to operators. If it is empty, ID is shown.
	Name string
	// UID must match the UID that the sidecar reports. "" accepts any.
	UID       string
	Namespace string
	// Sidecar is the sidecar's URL, without a path. The scheme is https if Certificate is set, and http otherwise.
	Sidecar string
	// Certificate is the sidecar's PEM-encoded certificate. Steps with an https address run only in pods with a Certificate.
	Certificate string
	// Zone is the pod's zone, or "" if unknown. Weight is its relative share of the work under policies that use weights; 1 if
	// not positive.
	Zone   string
	Weight int
	// OnDemand marks a workload that scales to zero, such as a Knative Service. A handshake would start it up, so the handshake is put off
	// until there is a chain to run. A single Pod value stands for all the workload's pods, and they all report the same UID.
	OnDemand bool
	// StandIn marks an OnDemand workload that runs steps on behalf of their own Knative Services, so that those can stay scaled to zero.
	// Calling such a step at its own address would start its Service. To avoid that, events wait for the stand-in's first handshake, and go
	// through its sidecar even for a single step.
	StandIn bool
	// Ports are the loopback ports of the pod's steps, by Service.Name.
	Ports map[string]uint16
}

// Validate checks m, and reports all its faults.
func (m *Map) Validate() error {
	var errs []error
	known := make(map[string]bool, len(m.Services))
	for i := range m.Services {
		name := m.Services[i].Name
		switch {
		case name == "":
			errs = append(errs, fmt.Errorf("service number %d has no name", i+1))
		case known[name]:
			errs = append(errs, fmt.Errorf("service %s is there twice", name))
		}
		known[name] = true
	}
	pods := make(map[string]bool, len(m.Pods))
	for i := range m.Pods {
		p := &m.Pods[i]
		if pods[p.ID] {
			errs = append(errs, fmt.Errorf("pod %s is there twice", p.ID))
		}
		pods[p.ID] = true
		if err := p.validate(); err != nil {
			errs = append(errs, fmt.Errorf("pod %s: %w", p.ID, err))
		}
	}
	return errors.Join(errs...)
}

func (p *Pod) validate() error {
	if p.ID == "" {
		return errors.New("has no ID")
	}
	scheme := "http"
	if p.Certificate != "" {
		scheme = "https"
	}
	u, err := url.Parse(p.Sidecar)
	if err != nil || u.Scheme != scheme || u.Hostname() == "" || strings.Trim(u.Path, "/") != "" || u.User != nil {
		return fmt.Errorf("sidecar %q: want %s://HOST:PORT and nothing after it", p.Sidecar, scheme)
	}
	if len(p.Ports) == 0 {
		return errors.New("has no steps")
	}
	for name, port := range p.Ports {
		if port == 0 {
			return fmt.Errorf("service %s: port 0", name)
		}
	}
	return nil
}

// hostOf returns an http or https URL's host in the form of Service.Hosts, or "" for another scheme.
func hostOf(u *url.URL) string {
	host, port := strings.ToLower(u.Hostname()), u.Port()
	if u.Scheme == "https" {
		port = cmp.Or(port, "443")
	} else if u.Scheme != "http" {
		return ""
	}
	if port != "" && port != "80" {
		return net.JoinHostPort(host, port)
	}
	return host
}

// withTLS returns the index key for a Service's https addresses. Only pods whose sidecar has a certificate are listed under that key, so
// an https step's events are never sent in plain text.
func withTLS(service string) string { return service + " (https)" }

// within splits a path whose first segment names a step: "/resize/small" becomes step "resize" and path "/small".
func within(u *url.URL) (step, path string) {
	step, rest, _ := strings.Cut(strings.TrimPrefix(u.EscapedPath(), "/"), "/")
	path = "/" + rest
	if u.RawQuery != "" {
		path += "?" + u.RawQuery
	}
	return step, path
}

// HostOf returns the host of a subscriber URL in the form used by Service.Hosts, or "" if the URL is neither http nor https.
func HostOf(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return ""
	}
	return hostOf(u)
}

// index is a snapshot of the Map and the currently usable pods, from which plans are built. It is immutable once published.
type index struct {
	generation uint64
	hosts      map[string]string // Service.Name by host
	holders    map[string][]*pod // usable pods, by Service.Name
	sleeping   map[string][]*pod // OnDemand pods that still need a handshake, by Service.Name
}

// hostsOf maps each host to its Service's name. It omits hosts that several Services list.
func hostsOf(m *Map) map[string]string {
	hosts := make(map[string]string)
	twice := make(map[string]bool)
	for i := range m.Services {
		s := &m.Services[i]
		for _, h := range s.Hosts {
			if other, taken := hosts[h]; taken && other != s.Name {
				twice[h] = true
			}
			hosts[h] = s.Name
		}
	}
	for h := range twice {
		delete(hosts, h)
	}
	return hosts
}
