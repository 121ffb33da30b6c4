package replica

import (
	"maps"
	"slices"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/trap"
)

// Servers describes the pods of the service that a subscription calls. For a workflow, it does so for each of the workflow's target
// services. An address with just a single server behind it is left out.
func (r *Replica) Servers(s *channel.Subscription) (all []adminapi.Servers) {
	add := func(name string, t *egress.Target) {
		d := r.engine.Servers.Describe(t)
		out := adminapi.Servers{Target: name, ByURL: d.ByURL}
		for _, p := range d.Pods {
			out.Add(adminapi.Pod(p))
		}
		if t.PerPodIgnored {
			out.Warning = trap.PerPodIgnoredText
		} else if t.MaxInFlightPerPod > 0 && !d.Chosen && d.ByURL != "" {
			out.Warning = "sidestep.dev/max-in-flight-per-pod is not kept, as no pod can be chosen: " + d.ByURL
		}
		if d.Chosen || d.ByURL != "" || out.Warning != "" {
			all = append(all, out)
		}
	}
	if s.Workflow != nil {
		for _, name := range slices.Sorted(maps.Keys(s.Workflow.Targets)) {
			add(name, new(s.Workflow.Targets[name].Target))
		}
	} else if s.Subscriber != nil {
		add("", s.Subscriber)
	}
	return all
}
