package direct

import (
	"encoding/json"
	"slices"
	"strings"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// wakeAnnotation lets a Knative Service opt out of being scaled up from zero ahead of its events. We read it from the KIngress too,
// because a workflow's "call: http" gives only a URL, and no object to read annotations from.
const wakeAnnotation = "sidestep.dev/wake"

// traffic lists the revisions to scale up from zero before an event reaches one of the hosts. Revisions with only a small share of the
// traffic are left out.
type traffic struct {
	hosts, revisions []string
	noWake           bool
}

// trafficOf returns, for each rule of a KIngress, the revisions to scale up from zero before an event arrives. This applies even if calls
// go through the gateway. Routes that match on a header are skipped, because they serve only tagged traffic.
func trafficOf(u *unstructured.Unstructured) (all []traffic) {
	var s spec
	if text, err := json.Marshal(u.Object["spec"]); err != nil || json.Unmarshal(text, &s) != nil {
		return nil
	}
	for _, r := range s.Rules {
		t := traffic{hosts: r.Hosts, noWake: u.GetAnnotations()[wakeAnnotation] == egress.NoWake}
		for _, p := range r.HTTP.Paths {
			for _, to := range p.Splits {
				if len(p.Headers) == 0 && to.ServiceNamespace == u.GetNamespace() && (len(p.Splits) == 1 || to.Percent >= 100*flow.MinWakeShare) {
					t.revisions = append(t.revisions, to.ServiceName)
				}
			}
		}
		all = append(all, t)
	}
	return all
}

func hasReady(s *discoveryv1.EndpointSlice) bool {
	return slices.ContainsFunc(s.Endpoints, func(e discoveryv1.Endpoint) bool { return e.Conditions.Ready == nil || *e.Conditions.Ready })
}

// scales returns which Knative Services have pods, by their cluster-local hosts.
func (r *Router) scales(o *objects) map[string]flow.Scale {
	o.mu.Lock()
	defer o.mu.Unlock()
	hasPod := make(map[string]bool)
	for _, s := range o.slices {
		if s.pods {
			hasPod[s.service] = hasPod[s.service] || s.ready
		}
	}
	all := make(map[string]flow.Scale)
	for _, in := range o.ingresses {
		for _, t := range in.traffic {
			scale := flow.Scale{NoWake: t.noWake}
			var asleep []string
			for _, revision := range t.revisions {
				if has, isRevision := hasPod[in.namespace+"/"+revision]; has {
					scale.Awake++
				} else if isRevision {
					asleep = append(asleep, revision)
				}
			}
			scale.Asleep, scale.Activators = len(asleep), func(host string) []egress.Activator { return r.activators(host, asleep) }
			for _, host := range t.hosts {
				if name, _, _ := strings.Cut(host, "."); within(host, in.namespace, r.domain) {
					scale.Host, scale.StandIn = name+"."+in.namespace+".svc."+r.domain, r.StandIns().Steps[host].StandIn
					all[host] = scale
				}
			}
		}
	}
	return all
}

// activators picks a Knative activator for each revision, to which we send the request that scales it up from zero. It returns nil if the
// host is called through the gateway. All dispatchers must pick the same activator, because the autoscaler adds up the requests that
// different activators report and would overestimate the load.
func (r *Router) activators(host string, revisions []string) (all []egress.Activator) {
	t := r.table.Load()
	if t == nil {
		return nil
	}
	for _, p := range (*t)[host] {
		if len(p.match) > 0 || !p.callable() {
			continue
		}
		for _, s := range p.shares {
			wanted := slices.ContainsFunc(s.headers, func(h event.Attribute) bool {
				return h.Name == servingHeaders+"revision" && slices.Contains(revisions, h.Value)
			})
			if i := slices.IndexFunc(s.servers, (*peer).Usable); wanted && i >= 0 {
				all = append(all, egress.Activator{Address: s.servers[i].address, Headers: s.headers})
			}
		}
	}
	return all
}
