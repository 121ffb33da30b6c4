package balance

// Lookup table sizes are prime, so that any stride visits every entry. The Maglev paper recommends 100 entries per replica, which
// keeps the replicas' shares within 1% of each other.
const (
	smallTable = 4099
	largeTable = 65537
)

func tableSize(replicas int) int {
	if replicas*100 <= smallTable {
		return smallTable
	}
	return largeTable
}

// newTable builds a Maglev lookup table ("Maglev: A Fast and Reliable Software Network Load Balancer", NSDI 2016, section 3.4).
// Each replica has its own permutation of the entries, and the replicas take turns claiming their next free entry. When a replica
// leaves, most entries of the other replicas stay the same.
func newTable(cs []candidate, size int) []uint32 {
	if len(cs) == 0 {
		return nil
	}
	type order struct{ next, skip int }
	orders := make([]order, len(cs))
	for i, c := range cs {
		h := hash(c.id)
		orders[i] = order{int(h % uint64(size)), int(mix(h)%uint64(size-1)) + 1}
	}
	table, claimed := make([]uint32, size), make([]bool, size)
	for left := size; ; {
		for i := range orders {
			o := &orders[i]
			for claimed[o.next] {
				o.next = (o.next + o.skip) % size
			}
			table[o.next], claimed[o.next] = uint32(i), true
			if left--; left == 0 {
				return table
			}
		}
	}
}

// hash computes FNV-1a followed by mix. It is deterministic, so that all processes map a key to the same replica.
func hash(s string) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return mix(h)
}

// mix applies the finalizer of SplitMix64.
func mix(h uint64) uint64 {
	h += 0x9e3779b97f4a7c15
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}
