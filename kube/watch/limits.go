package watch

import (
	"errors"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// One dispatcher counts a limit, so it has to run all steps and workflows that use it. A workflow may use several limits. These are then
// one group, which goes by the Lease of its first name. A Service that no workflow calls is a group of its own.

// limitGroups leads from the name of a limit towards the first name of its group.
type limitGroups map[string]string

func (g limitGroups) first(name string) string {
	if g[name] == "" {
		return name
	}
	g[name] = g.first(g[name])
	return g[name]
}

func (g limitGroups) unite(a, b string) {
	if a, b = g.first(a), g.first(b); a != b {
		g[max(a, b)] = min(a, b)
	}
}

// limitsOf returns the names of the limits that a subscription uses.
func (b *builder) limitsOf(s *channel.Subscription) (names []string) {
	if service := b.limitedBy[s.UID]; service != "" {
		names = append(names, service)
	}
	if s.Workflow == nil {
		return names
	}
	for _, l := range workflow.LimitsIn(s.Workflow.Definition) {
		names = append(names, Key(s.Namespace, "limit/"+l.Name))
	}
	for _, to := range s.Workflow.Targets {
		if service := b.services.at(to.Target.URL).LimitedBy; service != "" {
			names = append(names, service)
		}
	}
	return names
}

// assignLimits leaves each group of subscriptions to the dispatcher that has its Lease.
func (b *builder) assignLimits(t *channel.Table) {
	if b.services.leads == nil {
		return
	}
	groups, members := limitGroups{}, map[*channel.Subscription]string{}
	for _, c := range t.Channels {
		for _, s := range c.Subscriptions {
			names := b.limitsOf(s)
			for _, name := range names {
				members[s] = name
				groups.unite(names[0], name)
			}
		}
	}
	for s, name := range members {
		s.Elsewhere = !b.services.leads(groups.first(name))
	}
}

// CheckTargetKind returns an error if a workflow would not keep to the limits of a target. It knows those of the Service at an address.
func CheckTargetKind(kind string, annotations map[string]string) error {
	if a, _ := readAnnotations(annotations); a.Limited() && kind != "Service" {
		return errors.New("has a limit, which a workflow's target can have only if it is a Service; make it the step of a Sequence, and name that here")
	}
	return nil
}
