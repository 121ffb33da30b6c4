package backend

import (
	"math/rand/v2"
	"strconv"
)

// A log can have several partitions, so that several processes can share its work even if it is ordered. Each partition is a
// separate log with its own groups, positions and leader. Partition 0 is the log itself, and the others are deleted with it:
//
//	default/greet-0                   partition 0
//	default/greet-0//partition/1      partition 1
//	default/greet-0//partition/2      partition 2
//
// Backends treat the extra partitions as side logs that belong to no group. Package swapbackend presents all partitions as one
// log, but a reader still subscribes to each partition separately.

// partitions is the middle part of a partition's name, "LOG//partition/N". Other side logs have a group's name there.
const partitions = "partition"

// Partition returns the name of partition n of a log, counting from 0.
func Partition(log string, n int) string {
	if n == 0 {
		return log
	}
	return SideLog(log, partitions, strconv.Itoa(n))
}

// ParsePartition is the inverse of Partition. ok is false for a side log that is not a partition.
func ParsePartition(name string) (log string, n int, ok bool) {
	log, group, number, side := ParseSideLog(name)
	if !side {
		return name, 0, true
	}
	if group != partitions {
		return log, 0, false
	}
	n, err := strconv.Atoi(number)
	return log, n, err == nil
}

// IsPartition reports whether a log is a partition of another log.
func IsPartition(name string) bool {
	_, n, ok := ParsePartition(name)
	return ok && n > 0
}

// PartitionOf picks one of n partitions for r. On an ordered log, a key gets the same partition in every process and release. A retried
// publish also gets the same partition, so that the broker can deduplicate it.
func PartitionOf(r *Record, ordered bool, n int) int {
	by := r.Dedup
	if ordered && r.Key != "" {
		by = r.Key
	}
	if by == "" {
		return rand.IntN(n)
	}
	h := uint64(14695981039346656037) // FNV-1a
	for i := range len(by) {
		h = (h ^ uint64(by[i])) * 1099511628211
	}
	return int((h ^ h>>32) % uint64(n))
}
