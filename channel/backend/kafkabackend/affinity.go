package kafkabackend

import (
	"slices"
	"time"
)

// All releases must agree on a group's leader, so a backend.Affinity cannot change how the leader is chosen among the members. Instead a
// leader leaves the group if the preferred process is a member, and stays outside for as long as that is so. Before it leaves, it stops
// assigning records and waits for their acks, so that nothing is redelivered.

// A leader that still has unacked records after yieldWait goes on assigning, and tries again after yieldAgain.
const (
	yieldWait  = time.Second
	yieldAgain = 30 * time.Second
)

// prefersOther reports whether another member of the group should lead. The caller must hold peers.mu and g.mu.
func (g *localGroup) prefersOther() bool {
	if len(g.members) == 0 {
		return false
	}
	to := g.members[0].affinity.Target()
	if to == nil {
		return false
	}
	log, ok := g.b.catalog.lookup(to.Log)
	if !ok {
		return false
	}
	group, ok := g.b.catalog.lookupGroup(log.Incarnation, to.Group)
	if !ok {
		return false
	}
	all := g.b.peers.membership
	leader := all.leader(group.ID)
	// An impaired process can give a group up only if the group has other members: see cutoff.go.
	peer := all.peers[leader]
	return leader != all.me && all.members[g.entry.ID][leader] && peer != nil && !peer.impaired
}

// followAffinity leaves the group or returns to it. The caller must hold peers.mu.
func (g *localGroup) followAffinity() {
	if !g.log.Ordered {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	aside := g.prefersOther()
	switch a := g.assigner; {
	case a != nil && g.role.status == in:
		aside = a.yield(aside)
	case g.role.status == in, g.role.status == entering:
		aside = false
	}
	if aside != g.role.aside {
		g.role.aside = aside
		g.act(0)
	}
}

// yield stops or resumes the assignment of records, and reports whether the leader should leave now.
func (a *assigner) yield(wanted bool) bool {
	if wanted && len(a.early) == 0 && !slices.ContainsFunc(a.group.members, func(m *member) bool { return len(m.held) > 0 }) {
		return true
	}
	switch since := time.Since(a.yieldBegan); {
	case a.yielding && (!wanted || since > yieldWait):
		a.yielding = false
		a.dispatch()
		a.update()
	case wanted && since > yieldAgain:
		a.yielding, a.yieldBegan = true, time.Now()
	}
	return false
}

// acked lets a yielding leader leave with its last ack. The caller must hold the group's lock.
func (m *member) acked() {
	if g := m.group; len(m.held) == 0 && g.assigner != nil && g.assigner.yielding {
		g.b.goroutines.Go(func() {
			g.b.peers.mu.Lock()
			defer g.b.peers.mu.Unlock()
			g.followAffinity()
		})
	}
}
