package kafkabackend

import (
	"maps"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestMembersLeadPartitionsByTurns(t *testing.T) {
	t.Parallel()
	const partitions = 12
	for _, members := range [][]string{{"a"}, {"a", "b"}, {"a", "b", "c"}, {"a", "b", "c", "d"}} {
		first := newID()
		leads := make(map[string]int)
		for i := range partitions {
			g := first
			if i > 0 {
				g = partitionGroupID(first, i)
			}
			r := &membership{members: map[string]map[string]bool{g: {"resigned": false}}}
			for _, id := range members {
				r.members[g][id] = true
			}
			leads[r.leader(g)]++
		}
		for _, id := range members {
			if want := partitions / len(members); leads[id] != want {
				t.Errorf("of %v, %s leads %d partitions, want %d", members, id, leads[id], want)
			}
		}
	}
	r := &membership{members: map[string]map[string]bool{"g-1-h": {"resigned": false}}}
	if l := r.leader("g-1-h"); l != "" {
		t.Errorf("%q leads where nobody may", l)
	}
}

// deposeLeader subscribes four processes to a partition, one after the other. It returns the subscriptions of the leader, and of the
// process that led before the fourth joined and still has an unacked record.
func deposeLeader(t *testing.T, ackWait time.Duration) (former, leader *member) {
	t.Helper()
	config := Config{Brokers: []string{sharedBroker(t).Address}, Prefix: newPrefix(), AckWait: ackWait}
	processes := []*Backend{connectTo(t, config), connectTo(t, config), connectTo(t, config), connectTo(t, config)}
	first := processes[0]
	main := makeLog(t, first, true, "g")
	for partition := 1; ; partition++ {
		log := backend.Partition(main, partition)
		_, err := first.EnsureLog(ctxOf(t), backend.Log{Name: log, Ordered: true})
		must(t, err)
		must(t, first.EnsureGroup(ctxOf(t), log, backend.Group{Name: "g"}))
		var members []*member
		for _, b := range processes {
			if former = leader; len(members) == 3 {
				publish(t, first, log, "a")
				receive(t, former)
			}
			members = append(members, subscribe(t, b, log, "g", backend.Options{}).(*member))
			leader = awaitLeader(t, members)
		}
		// Look for a partition that would have yet another leader without the former one.
		ps := first.peers
		ps.mu.Lock()
		id := leader.group.entry.ID
		rest := maps.Clone(ps.membership.members[id])
		ps.mu.Unlock()
		delete(rest, idOf(former))
		if without := (&membership{members: map[string]map[string]bool{id: rest}}); former != leader && without.leader(id) != idOf(leader) {
			return former, leader
		}
	}
}

func idOf(m *member) string {
	ps := m.group.b.peers
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.membership.me
}

// groupOf returns the number of processes in m's group and its leader, as m's process knows them.
func groupOf(m *member) (processes int, leader string) {
	ps, id := m.group.b.peers, m.group.entry.ID
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return len(ps.membership.members[id]), ps.membership.leader(id)
}

// awaitLeader waits until the members' processes all know each other, and returns the member whose process leads.
func awaitLeader(t *testing.T, members []*member) (leader *member) {
	t.Helper()
	for _, m := range members {
		await.For(t, "the processes to know each other", func() bool {
			processes, id := groupOf(m)
			if id == idOf(m) && processes == len(members) {
				leader = m
			}
			return processes == len(members)
		})
	}
	return leader
}

// A former leader releases its records by closing its subscription, and then subscribes again.
func TestReleasedRecordsGoToThePartitionsLeader(t *testing.T) {
	t.Parallel()
	former, leader := deposeLeader(t, 2*testTimeout)
	must(t, former.Close())
	receive(t, leader)
	ctx := ctxOf(t)
	if must(t, former.group.b.Close(ctx)); ctx.Err() != nil {
		t.Error("the process has stayed in the group although its backend was closing")
	}
}

func TestAFormerLeaderThatDoesNotSubscribeAgainLeavesThePartition(t *testing.T) {
	t.Parallel()
	former, leader := deposeLeader(t, 5*testAckWait)
	must(t, former.Close())
	await.For(t, "the former leader to leave", func() bool {
		processes, _ := groupOf(leader)
		return processes == 3
	})
}
