package telemetry

import (
	"encoding/binary"
	"iter"
	"slices"
	"time"
)

// ring stores the latest delivery attempts (hops), encoded as bytes so that the garbage collector need not scan them. Each namespace has
// its own list of chunks, called a lane. When the ring is full, the longest lane loses its oldest chunk. Times are Unix nanoseconds.
type ring struct {
	limit, chunks int
	lanes         map[string]*lane // keyed by namespace; if there are too many, further namespaces share the key ""
	since         int64            // like lane.since, for the namespaces that have no lane of their own
}

type lane struct {
	namespace   string
	chunks      []chunk
	began, last int64 // end times of the first and the latest entry
	since       int64 // entries are complete from this time on; 0 if none has been evicted
}

// idleLane is how long a namespace must be inactive before the ring evicts its data first, when there are too many namespaces.
const idleLane = int64(time.Hour)

// chunk is a sequence of encoded hops. It is append-only, so it can be read while hops are added.
type chunk []byte

// chunkBytes is the capacity of a chunk. It is enough for the largest possible hop; see maxText.
const chunkBytes = 8 << 10

// add appends a hop, and returns the chunk that was evicted to make space, if any.
func (r *ring) add(key uint64, troubled bool, hop []byte) (gone chunk) {
	const before = 8 + binary.MaxVarintLen32
	if r.limit == 0 {
		return nil
	}
	h := decoder(hop).head()
	l := r.laneOf(h.namespace, h.end)
	l.last = max(l.last, h.end)
	if n := len(l.chunks); n == 0 || cap(l.chunks[n-1])-len(l.chunks[n-1]) < len(hop)+before {
		l.chunks = append(l.chunks, make(chunk, 0, chunkBytes))
		r.chunks++
	}
	c := &l.chunks[len(l.chunks)-1]
	*c = binary.LittleEndian.AppendUint64(*c, key)
	length := uint64(len(hop)) << 1
	if troubled {
		length |= 1
	}
	*c = binary.AppendUvarint(*c, length)
	*c = append(*c, hop...)
	if r.chunks > r.limit {
		return r.drop(h.end)
	}
	return nil
}

// isCrowded reports whether the ring has too many namespaces to give a new one its own list of chunks. The number of lists is limited,
// because each list wastes the unused end of its last chunk.
func (r *ring) isCrowded() bool { return len(r.lanes) > r.limit/2 }

func (r *ring) laneOf(namespace []byte, now int64) *lane {
	l := r.lanes[string(namespace)]
	if l == nil && r.isCrowded() {
		l, namespace = r.lanes[""], nil
	}
	if l == nil {
		l = &lane{namespace: string(namespace), began: now}
		r.lanes[l.namespace] = l
	}
	return l
}

// drop evicts one chunk and returns it.
func (r *ring) drop(now int64) (gone chunk) {
	var from *lane
	for _, l := range r.lanes {
		if r.isCrowded() && now-l.last > idleLane {
			from = l
			break
		}
		if from == nil || len(l.chunks) > len(from.chunks) {
			from = l
		}
	}
	gone, from.chunks[0] = from.chunks[0], nil
	from.chunks, from.since = from.chunks[1:], from.last
	if r.chunks--; len(from.chunks) == 0 {
		delete(r.lanes, from.namespace)
	} else {
		from.since = from.chunks[0].firstEnd()
	}
	if len(from.chunks) == 0 || from.namespace == "" {
		r.since = max(r.since, from.since)
	}
	return gone
}

// completeSince returns the time from which the ring holds every hop of a namespace. An empty namespace means all namespaces.
func (r *ring) completeSince(namespace string) int64 {
	since := r.since
	if namespace == "" {
		for _, l := range r.lanes {
			since = max(since, l.since)
		}
	} else if l := r.lanes[namespace]; l != nil {
		since = max(l.since, min(since, l.began))
	}
	return since
}

// setLimit sets the maximum number of chunks, and evicts any excess.
func (r *ring) setLimit(limit int) {
	if r.lanes == nil {
		r.lanes = map[string]*lane{}
	}
	for r.limit = limit; r.chunks > limit; {
		r.drop(0)
	}
	for _, l := range r.lanes {
		l.chunks = slices.Clone(l.chunks) // release the unused capacity
	}
}

func (c chunk) firstEnd() int64 {
	for e := range c.entries() {
		return e.hop.head().end
	}
	return 0
}

// entry is one encoded delivery attempt, as read from a chunk.
type entry struct {
	key      uint64
	troubled bool
	hop      decoder
}

func (c chunk) entries() iter.Seq[entry] {
	return func(yield func(entry) bool) {
		for d := decoder(c); len(d) > 0; {
			e := entry{key: binary.LittleEndian.Uint64(d)}
			d = d[8:]
			length := d.number()
			e.troubled, e.hop = length&1 != 0, d[:length>>1]
			d = d[length>>1:]
			if !yield(e) {
				return
			}
		}
	}
}
