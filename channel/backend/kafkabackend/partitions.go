package kafkabackend

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A log can be split into partitions, each a separate log with its own groups (see backend.Partition). Every process should lead an equal
// share of them. We normally pick a group's leader by a hash, but a hash spreads a dozen partitions unevenly. So we sort the processes
// once, by their hash for partition 0, and deal out the partitions round-robin.
//
// The leader is computed from the group's ID. That ID therefore starts with partition 0's group ID, followed by the partition number:
//
//	k7q…                 partition 0   led by process A, which has the highest hash
//	k7q…-1-m2x…          partition 1   led by process B
//	k7q…-2-p9d…          partition 2   led by process C
//	k7q…-3-a4r…          partition 3   led by process A
//
// Older releases would pick these leaders by hash. That causes no conflict during an upgrade, because they never join these groups.

// newGroupID returns the ID for a new group of a log.
func (b *Backend) newGroupID(log, group string) string {
	main, partition, ok := backend.ParsePartition(log)
	if !ok || partition == 0 {
		return newID()
	}
	of, ok := b.catalog.lookup(main)
	if !ok {
		return newID()
	}
	first, ok := b.catalog.lookupGroup(of.Incarnation, group)
	if !ok {
		return newID()
	}
	return partitionGroupID(first.ID, partition)
}

func partitionGroupID(first string, partition int) string {
	return first + "-" + strconv.Itoa(partition) + "-" + newID()
}

// parsePartitionGroupID splits a group ID like "k7q-2-p9d" into the ID of the same group on partition 0 ("k7q") and the partition number
// (2). A plain ID like "k7q" belongs to partition 0.
func parsePartitionGroupID(g string) (first string, partition int) {
	first, rest, _ := strings.Cut(g, "-")
	number, _, _ := strings.Cut(rest, "-")
	partition, _ = strconv.Atoi(number) // 0 if the ID has no partition number
	return first, partition
}

// remoteShare keeps most of a partition's records in the process that leads it. To assign a record to another process, the leader must send
// a message that every process reads, which is costly. So consumers in other processes get only 1/remoteShare of their Options.Window.
const remoteShare = 16

// remoteWindow returns how many unacked records of group g the leader may give to a subscriber in another process.
func remoteWindow(g string, window int) int {
	if _, partition := parsePartitionGroupID(g); partition > 0 {
		return max(window/remoteShare, 1)
	}
	return window
}

// leaderByTurn picks a partition's leader, round-robin among the processes whose value in the map is true. All partitions of a log must put
// the processes in the same order, so they all sort by a hash of partition 0's group ID (the argument "first").
func leaderByTurn(members map[string]bool, first string, partition int) string {
	var able []string
	for id, mayLead := range members {
		if mayLead {
			able = append(able, id)
		}
	}
	if len(able) == 0 {
		return ""
	}
	slices.SortFunc(able, func(a, b string) int { return cmp.Or(cmp.Compare(rank(b, first), rank(a, first)), cmp.Compare(b, a)) })
	return able[partition%len(able)]
}

// expectReturn keeps this process in a partition's group for AckWait, if it closes m with unacked records while another process leads.
// A former leader does so to release its records, and subscribes again at once. If it left in between, leaderByTurn could pick a third
// process for that moment. That process would get the records and release them in the same way, so they might never reach the leader.
func (g *localGroup) expectReturn(m *member) {
	if _, partition := parsePartitionGroupID(g.entry.ID); partition > 0 && g.log.Ordered && len(m.held) > 0 {
		g.stay = beatsPerAckWait
	}
}
