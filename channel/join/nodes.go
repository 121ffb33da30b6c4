package join

import "hash/maphash"

// There may be millions of waiting parts. So they are kept in arrays without pointers, which the
// garbage collector need not scan: about 63 bytes for each, far less than in a map of pointers.

// handle is the index of a node. 0 means no node.
type handle int32

// node is a waiting part. The nodes of a key form a linked list, whose first node also holds the key's state.
type node struct {
	id ID
	// position is the offset of the part's newest record plus 1, or 0 if no record has been read yet.
	position uint64
	key      Key
	size     packedSize
	next     handle
	deadline tick
	due      tick  // first node only: the key's earliest deadline, or 0 if it is ready now
	at       int32 // first node only: index in the heap of deadlines, or -1 while the key is leased
}

// packedSize is the size of a part's record, with Part.IsLimited in the top bit. A separate field would add 8 bytes to each node.
type packedSize uint32

const limitedBit packedSize = 1 << 31

func (s packedSize) bytes() uint32   { return uint32(s &^ limitedBit) }
func (s packedSize) isLimited() bool { return s&limitedBit != 0 }

const (
	leased     = -1
	chunkNodes = 1024
)

// nodes allocates nodes, and maps each key to its first node. The zero value is empty.
type nodes struct {
	chunks []*[chunkNodes]node
	made   handle // highest handle allocated so far
	free   handle // head of the free list
	used   int
	// inFirstSlot counts the parts whose ID.Slot is 0. In a workflow's journal, these are the waiting runs.
	inFirstSlot int
	limited     int // number of nodes throttled by a limit

	// table is a hash table of each key's first node, with linear probing.
	table []handle
	keys  int
	seed  maphash.Seed
}

// at returns the node for h. The pointer stays valid as more nodes are added.
func (s *nodes) at(h handle) *node { return &s.chunks[h/chunkNodes][h%chunkNodes] }

func (s *nodes) add(n node) handle {
	h := s.free
	if h != 0 {
		s.free = s.at(h).next
	} else {
		s.made++
		if h = s.made; int(h/chunkNodes) == len(s.chunks) {
			s.chunks = append(s.chunks, new([chunkNodes]node))
		}
	}
	if *s.at(h) = n; n.size.isLimited() {
		s.limited++
	}
	if s.used++; n.id.Slot() == 0 {
		s.inFirstSlot++
	}
	return h
}

// remove frees an unlinked node. Once no node is in use, it also releases the memory that was allocated during a peak.
func (s *nodes) remove(h handle) {
	if s.at(h).size.isLimited() {
		s.limited--
	}
	if s.at(h).next, s.free = s.free, h; s.at(h).id.Slot() == 0 {
		s.inFirstSlot--
	}
	if s.used--; s.used == 0 && len(s.chunks) > 1 {
		*s = nodes{}
	}
}

func (s *nodes) home(k Key) int { return int(maphash.Comparable(s.seed, k) & uint64(len(s.table)-1)) }

// slot returns the index of key k in the table. If k is absent, it returns the index at which k would be inserted.
func (s *nodes) slot(k Key) int {
	i := s.home(k)
	for s.table[i] != 0 && s.at(s.table[i]).key != k {
		i = (i + 1) & (len(s.table) - 1)
	}
	return i
}

// first returns the first node of a key, or 0.
func (s *nodes) first(k Key) handle {
	if s.keys == 0 {
		return 0
	}
	return s.table[s.slot(k)]
}

// addKey makes h the first node of a key that has none.
func (s *nodes) addKey(h handle) {
	if s.keys++; 4*s.keys > 3*len(s.table) {
		old := s.table
		s.table, s.seed = make([]handle, max(16, 2*len(old))), maphash.MakeSeed()
		for _, one := range old {
			if one != 0 {
				s.table[s.slot(s.at(one).key)] = one
			}
		}
	}
	s.table[s.slot(s.at(h).key)] = h
}

// removeKey deletes a key from the table. It shifts later entries back, so that the gap does not cut a probe sequence short.
func (s *nodes) removeKey(k Key) {
	gap, mask := s.slot(k), len(s.table)-1
	for i := (gap + 1) & mask; s.table[i] != 0; i = (i + 1) & mask {
		if home := s.home(s.at(s.table[i]).key); (i-home)&mask >= (i-gap)&mask {
			s.table[gap], gap = s.table[i], i
		}
	}
	s.table[gap] = 0
	s.keys--
}

// dues is a heap of the keys that are not leased, ordered by deadline.
type dues struct {
	*nodes
	heap        []handle
	limitedKeys int
}

func (d *dues) Len() int           { return len(d.heap) }
func (d *dues) due(i int) tick     { return d.at(d.heap[i]).due }
func (d *dues) Less(i, j int) bool { return d.due(i) < d.due(j) }

func (d *dues) Swap(i, j int) {
	d.heap[i], d.heap[j] = d.heap[j], d.heap[i]
	d.at(d.heap[i]).at, d.at(d.heap[j]).at = int32(i), int32(j)
}

func (d *dues) Push(v any) {
	h, _ := v.(handle)
	d.at(h).at = int32(len(d.heap))
	if d.heap = append(d.heap, h); d.at(h).size.isLimited() {
		d.limitedKeys++
	}
}

func (d *dues) Pop() any {
	last := len(d.heap) - 1
	n := d.at(d.heap[last])
	if n.at = leased; n.size.isLimited() {
		d.limitedKeys--
	}
	if d.heap = d.heap[:last]; last == 0 && cap(d.heap) > chunkNodes {
		d.heap = nil
	}
	return nil
}
