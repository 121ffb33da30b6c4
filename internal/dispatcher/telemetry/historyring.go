package telemetry

import (
	"encoding/binary"
	"iter"
	"slices"
	"time"
)

// ring keeps the last hops as bytes, which cost the garbage collector nothing. Each namespace has a lane, and the longest lane
// loses its oldest chunk. Times are Unix times in nanoseconds.
type ring struct {
	most, chunks int
	lanes        map[string]*lane // "" is shared by the namespaces that have found the ring crowded
	since        int64            // from when no hop is missing of the namespaces without a lane
}

type lane struct {
	namespace   string
	chunks      []chunk
	began, last int64 // the ends of its first and its latest hop
	since       int64 // from when no hop is missing; 0: none was forgotten
}

// idleLane is after how long a lane without new hops makes way in a crowded ring.
const idleLane = int64(time.Hour)

// chunk has some hops, one after the other. Its hops never change, so it can be read while more is added.
type chunk []byte

// chunkBytes have room for any hop: see maxText.
const chunkBytes = 8 << 10

// add remembers a hop, and returns the chunk that had to go for it, if one had.
func (r *ring) add(key uint64, troubled bool, hop []byte) (gone chunk) {
	const before = 8 + binary.MaxVarintLen32
	if r.most == 0 {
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
	if r.chunks > r.most {
		return r.drop(h.end)
	}
	return nil
}

// isCrowded reports whether a further lane would leave too many chunks half empty.
func (r *ring) isCrowded() bool { return len(r.lanes) > r.most/2 }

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

// drop forgets one chunk.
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

// completeSince returns from when no hop of a namespace is missing; "": of any.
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

// setMost changes how many chunks there may be, and drops the chunks beyond that.
func (r *ring) setMost(most int) {
	if r.lanes == nil {
		r.lanes = map[string]*lane{}
	}
	for r.most = most; r.chunks > most; {
		r.drop(0)
	}
	for _, l := range r.lanes {
		l.chunks = slices.Clone(l.chunks) // without the room that the others had
	}
}

func (c chunk) firstEnd() int64 {
	for e := range c.entries() {
		return e.hop.head().end
	}
	return 0
}

// entry is a hop in a chunk.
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
