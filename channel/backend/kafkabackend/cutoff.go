package kafkabackend

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// A process may reach the broker of the fleet topic, but not another broker. Its heartbeats then keep it in its groups, where it holds up
// the records: the work on a record can need any broker, for a side log or the next step's log. So the process gives up each group that
// has a member which reaches all brokers. Where the other members are impaired too, it gives up only the groups that it cannot read.
//
// The group's subscriptions fail, and their owners finish their work and close them. New subscriptions stay outside the group. Work that
// waits for the broker never finishes, so a process that is still in such a group after half of AckWait expels itself.

// watchReach leaves the groups that this process cannot serve to other processes, until the backend is closed.
func (b *Backend) watchReach() {
	var blockingSince time.Time
	for before := 0; sleep.For(b.life, b.config.RequestTimeout/10); {
		b.peers.impaired.Store(b.cluster.AnySilent())
		unreachable := b.cluster.Unreachable()
		if before+len(unreachable) == 0 {
			continue
		}
		before = len(unreachable)
		b.peers.mu.Lock()
		me, groups := b.peers.membership.me, slices.Collect(maps.Values(b.peers.groups))
		b.peers.mu.Unlock()
		blocking := false
		for _, g := range groups {
			blocking = g.setCutOff(unreachable, g.neededAmong(unreachable)) || blocking
		}
		switch {
		case !blocking || !b.peers.holdsLease():
			blockingSince = time.Time{}
		case blockingSince.IsZero():
			blockingSince = time.Now()
		case time.Since(blockingSince) >= b.config.AckWait/2:
			blockingSince = time.Time{}
			b.peers.log.Warn("kafka: a broker does not answer this process, so other processes take its unfinished records", "broker", unreachable[0].Address())
			b.peers.send(message{Kind: msgExpel, Peer: me, Upto: expelAnyway})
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

// setCutOff gives the group up or takes it back. needed is the unreachable broker without which the group cannot deliver, or nil. It
// reports whether this process still keeps records from a process that reaches all brokers.
func (g *localGroup) setCutOff(unreachable []*transport.Broker, needed *transport.Broker) (blocking bool) {
	ps := g.b.peers
	ps.mu.Lock()
	defer ps.mu.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	others, healthier := false, false
	for id, mayLead := range ps.membership.members[g.entry.ID] {
		if mayLead && id != ps.membership.me {
			others = true
			healthier = healthier || len(unreachable) > 0 && !ps.membership.peers[id].impaired
		}
	}
	if g.cutOff = healthier || needed != nil && others; g.cutOff && g.role.status == in {
		from := cmp.Or(needed, unreachable[0])
		for _, m := range g.members {
			m.fail(fmt.Errorf("broker %s does not answer this process, so other processes take the log: %w", from.Address(), backend.ErrUnavailable))
		}
	}
	g.act(0)
	g.removeIfIdle()
	return healthier && g.role.status != out
}
