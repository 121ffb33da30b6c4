package direct

import (
	"cmp"
	"errors"
	"net"
	"net/url"
	"strconv"
	"strings"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// ingress is a parsed KIngress.
type ingress struct {
	namespace, name string
	class           string
	rules           []rule
	traffic         []traffic
	barred          error // why the hosts cannot be called directly, or nil
	standInFacts
}

// endpoints holds an EndpointSlice's addresses that accept plain HTTP/1.1, as host:port.
type endpoints struct {
	service   string // "namespace/name" of the revision's Service, as KIngresses refer to it
	pods      bool   // the addresses are the revision's pods, never activators
	ready     bool   // an endpoint is ready, with whatever protocol
	standIn   standInLabels
	addresses []string
	names     map[string]string // pod names, keyed by IP address
}

// httpPortName is the name of the port for HTTP/1.1 in the EndpointSlices of revisions.
const httpPortName = "http"

// endpointsOf reads an EndpointSlice as an ingress does: only ready endpoints count.
func endpointsOf(s *discoveryv1.EndpointSlice) *endpoints {
	out := &endpoints{service: s.Namespace + "/" + s.Labels[discoveryv1.LabelServiceName], ready: hasReady(s)}
	if s.Labels[serviceTypeLabel] == privateType {
		out.service, out.pods = s.Namespace+"/"+s.Labels[revisionLabel], true
		out.standIn = standInLabelsOf(s.Labels)
	}
	if s.AddressType == discoveryv1.AddressTypeFQDN {
		return out
	}
	port := ""
	for _, p := range s.Ports {
		if p.Name != nil && *p.Name == httpPortName && p.Port != nil {
			port = strconv.Itoa(int(*p.Port))
		}
	}
	if port == "" {
		return out
	}
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		if e.Conditions.Ready != nil && !*e.Conditions.Ready {
			continue
		}
		for _, a := range e.Addresses {
			out.addresses = append(out.addresses, net.JoinHostPort(a, port))
		}
	}
	return out
}

// hostsOf returns the hosts of the plain HTTP steps in t, whose pods we may try to call directly. It omits subscribers that must not be
// called twice. A closed connection makes us resend a call, and that happens more often with a pod than with the gateway.
func hostsOf(t *flow.Table) map[string]bool {
	hosts := make(map[string]bool)
	if t == nil {
		return hosts
	}
	add := func(to *egress.Target) {
		if u, err := url.Parse(to.URL); err == nil && u.Scheme == "http" {
			hosts[cmp.Or(to.Host, u.Host)] = true
		}
	}
	for _, c := range t.Channels {
		for _, s := range c.Subscriptions {
			switch {
			case s.Workflow != nil:
				for _, to := range s.Workflow.Targets {
					add(&to.Target)
				}
			case s.Subscriber != nil && !s.Unrepeatable:
				add(s.Subscriber)
			}
		}
	}
	return hosts
}

var errTwice = errors.New("another KIngress has the same host")

// find returns the KIngress routes for the given hosts. The second result maps each host that must be called by URL to the
// reason. The argument "domain" is the cluster's DNS suffix.
func find(ingresses map[string]*ingress, hosts map[string]bool, domain string) (routes map[string][]route, barred map[string]error) {
	routes, barred = make(map[string][]route), make(map[string]error)
	for _, in := range ingresses {
		if in.barred != nil {
			// Record why this Knative Service cannot be called directly. We have no parsed rules to take its host from. But a KIngress is
			// named after its Service, so we can derive the host.
			if host := in.name + "." + in.namespace + ".svc." + domain; hosts[host] {
				barred[host] = in.barred
			}
			continue
		}
		for _, r := range in.rules {
			for _, host := range r.hosts {
				switch {
				case !hosts[host] || !within(host, in.namespace, domain):
				case routes[host] != nil:
					barred[host] = errTwice
				default:
					routes[host] = r.routes
				}
			}
		}
	}
	for host := range barred {
		delete(routes, host)
	}
	return routes, barred
}

// within reports whether host names a Service in the given namespace. It keeps a KIngress from claiming another namespace's hosts.
func within(host, namespace, domain string) bool {
	name, rest, _ := strings.Cut(host, ".")
	return name != "" && (rest == namespace || rest == namespace+".svc" || rest == namespace+".svc."+domain)
}
