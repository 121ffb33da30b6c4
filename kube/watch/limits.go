package watch

import (
	"errors"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Each rate or concurrency limit is enforced by a single dispatcher, which runs all subscriptions that use the limit. If a workflow uses
// limits A and B, the same dispatcher must therefore enforce both. We put such limits in one group. The whole group goes to the dispatcher
// that holds the Lease of its alphabetically first limit.

// limitGroups is a union-find structure over limit names. The root of a group is its alphabetically first name.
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

// limitsOf returns the names of the rate and concurrency limits that a subscription uses.
func (b *builder) limitsOf(s *flow.Subscription) (names []string) {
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

// assignLimits sets Elsewhere on each subscription whose rate or concurrency limit is enforced by another dispatcher.
func (b *builder) assignLimits(t *flow.Table) {
	if b.services.leads == nil {
		return
	}
	groups, members := limitGroups{}, map[*flow.Subscription]string{}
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

// CheckTargetKind checks an object that a workflow calls. Workflows enforce rate and concurrency limits only for Services, so it returns an
// error if another kind of object is annotated with a limit.
func CheckTargetKind(kind string, annotations map[string]string) error {
	if a, _ := readAnnotations(annotations); a.Limited() && kind != "Service" {
		return errors.New("has a limit, which a workflow's target can have only if it is a Service; make it the step of a Sequence, and name that here")
	}
	return nil
}
