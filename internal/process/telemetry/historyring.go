package telemetry

import (
	"encoding/binary"
	"iter"
	"slices"
)

// ring keeps the last hops as bytes, which cost the garbage collector nothing.
type ring struct {
	most   int // chunks
	chunks []chunk
	lost   bool // something was forgotten
}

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
	if n := len(r.chunks); n == 0 || cap(r.chunks[n-1])-len(r.chunks[n-1]) < len(hop)+before {
		if n >= r.most {
			gone = r.chunks[0]
			r.drop(1)
		}
		r.chunks = append(r.chunks, make(chunk, 0, chunkBytes))
	}
	c := &r.chunks[len(r.chunks)-1]
	*c = binary.LittleEndian.AppendUint64(*c, key)
	length := uint64(len(hop)) << 1
	if troubled {
		length |= 1
	}
	*c = binary.AppendUvarint(*c, length)
	*c = append(*c, hop...)
	return gone
}

// drop forgets the oldest chunks.
func (r *ring) drop(n int) {
	clear(r.chunks[:n])
	r.chunks = r.chunks[n:]
	r.lost = true
}

// setMost changes how many chunks there may be, and drops the oldest chunks beyond that.
func (r *ring) setMost(most int) {
	r.most = most
	if n := len(r.chunks) - most; n > 0 {
		r.drop(n)
		r.chunks = slices.Clone(r.chunks) // without the room that the others had
	}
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
