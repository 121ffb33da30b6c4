package kafkabackend

import (
	"fmt"
	"maps"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend/internal/transport"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A process may reach the broker of the fleet topic, but not the broker of a log. Its heartbeats then keep it in the log's groups, where
// it holds up the records. So its subscriptions fail, and their owners finish their work and close them. New subscriptions stay outside
// the group until the broker answers, or until no other process is in the group.

// watchReach leaves the groups that this process cannot serve to other processes, until the backend is closed.
func (b *Backend) watchReach() {
	for before := 0; sleep.For(b.life, b.config.RequestTimeout/10); {
		unreachable := b.cluster.Unreachable()
		if before+len(unreachable) == 0 {
			continue
		}
		before = len(unreachable)
		b.peers.mu.Lock()
		groups := slices.Collect(maps.Values(b.peers.groups))
		b.peers.mu.Unlock()
		for _, g := range groups {
			g.setCutOff(g.neededAmong(unreachable))
		}
	}
}

// neededAmong returns a broker from the list without which the group cannot deliver, or nil.
func (g *localGroup) neededAmong(brokers []*transport.Broker) *transport.Broker {
	if len(brokers) == 0 {
		return nil
	}
	b := g.b
	leaders, _ := b.cluster.Leaders(b.life, g.log.Topic) // after an error, the next round asks again
	for i := range leaders {
		if leader, _ := b.cluster.Leader(b.life, transport.Partition{Topic: g.log.Topic, Index: int32(i)}); slices.Contains(brokers, leader) {
			return leader
		}
	}
	// A leader that has loaded its positions delivers without the coordinator, and commits later.
	g.mu.Lock()
	needsPositions := g.cutOff || g.assigner != nil && g.assigner.stage == loading
	g.mu.Unlock()
	if needsPositions {
		if coordinator, _ := b.cluster.Coordinator(b.life, b.groupOf(g.entry)); slices.Contains(brokers, coordinator) {
			return coordinator
		}
	}
	return nil
}

// setCutOff gives the group up because the broker is unreachable, or takes the group back if the broker is nil.
func (g *localGroup) setCutOff(from *transport.Broker) {
	ps := g.b.peers
	ps.mu.Lock()
	defer ps.mu.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	others := false
	for id, mayLead := range ps.membership.members[g.entry.ID] {
		others = others || mayLead && id != ps.membership.me
	}
	if g.cutOff = from != nil && others; g.cutOff && g.role.status == in {
		for _, m := range g.members {
			m.fail(fmt.Errorf("broker %s does not answer this process, so other processes take the log: %w", from.Address(), backend.ErrUnavailable))
		}
	}
	g.act(0)
	g.removeIfIdle()
}
