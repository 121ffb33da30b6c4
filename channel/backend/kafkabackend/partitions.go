package kafkabackend

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Each process should lead an equal share of a log's partitions (see backend.Partition). Leaders are normally chosen by a hash (see rank),
// but that is uneven for only a dozen partitions. So we sort the processes by their hash for partition 0, and deal out the partitions
// round-robin. To allow this, each partition's group ID starts with the group ID of partition 0 and the partition number:
//
//	k7q…                 partition 0   led by a, whose rank is the highest, as in any group
//	k7q…-1-m2x…          partition 1   led by b
//	k7q…-2-p9d…          partition 2   led by c
//	k7q…-3-a4r…          partition 3   led by a
//
// This is safe during an upgrade: releases that lack this rule never join the groups of these partitions.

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

// parsePartitionGroupID splits an ID made by partitionGroupID. For an ID without a partition number, it returns partition 0.
func parsePartitionGroupID(g string) (first string, partition int) {
	first, rest, _ := strings.Cut(g, "-")
	number, _, _ := strings.Cut(rest, "-")
	partition, _ = strconv.Atoi(number) // 0 if the ID has no partition number
	return first, partition
}

// remoteShare keeps most of a partition's records in the process that leads it. Consumers in other processes get only 1/remoteShare of
// their usual limit of unacked records. Assigning records to them is costly, because every process must read those messages.
const remoteShare = 16

// remoteWindow returns how many unacked records of group g the leader may give to a subscriber in another process.
func remoteWindow(g string, window int) int {
	if _, partition := parsePartitionGroupID(g); partition > 0 {
		return max(window/remoteShare, 1)
	}
	return window
}

// leaderByTurn picks the process that leads a partition, round-robin. The map says for each process whether it may lead. The argument
// "first" is the group ID of partition 0, which determines the order of the processes.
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
