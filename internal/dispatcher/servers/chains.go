package servers

import (
	"slices"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate/balance"
)

// AppendAvoided appends the IDs of the pods that a chain through a sidecar should skip, because other pods do better at this step.
func (g *Group) AppendAvoided(pods []string, id string) []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.failed.byID == nil || !g.hasGoodPod() {
		return pods
	}
	g.picking.limit = 0
	g.picking.avoid = g.toAvoid(g.failed.find(id))
	for _, m := range g.listed {
		if (g.avoids(m) || g.set.Ejected(m.ID)) && !slices.Contains(pods, m.ID) {
			pods = append(pods, m.ID)
		}
	}
	return pods
}

// BeginChain counts a call that a pod's sidecar may make. The caller must call "end" once. It is nil if the pod is unknown.
func (g *Group) BeginChain(pod string) (end func(id string, h egress.Health)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.byID[pod] == nil {
		return nil
	}
	c := g.begin("", g.byID[pod], balance.Choice{})
	return func(id string, h egress.Health) {
		c.id = id
		c.End(h)
	}
}
