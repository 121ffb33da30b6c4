package kafkabackend

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
)

// position records which offsets of a partition a group has acked: all offsets below "prefix", plus the sorted list "acked".
type position struct {
	prefix int64
	acked  []int64
}

// Kafka commits one offset per partition, but records are acked in any order. So we commit the first unacked offset (position.prefix), and
// list the acked offsets above it in the commit's metadata:
//
//	"s1" base64( kind, ... )
//	kind 'b': a bitmap with one bit per offset, starting at prefix
//	kind 'r': run lengths as varints, alternating between unacked and acked
//
// Each commit uses whichever of these two encodings is shorter.
const (
	positionTag = "s1"
	// metadataBytes is a broker's default limit on a commit's metadata (offset.metadata.max.bytes).
	metadataBytes = 4096
	// spanLimit is how many offsets delivery may run ahead of the oldest unacked record. We store out-of-order acks in a commit's metadata,
	// at worst as one bit per offset. This limit keeps that bitmap within metadataBytes.
	spanLimit = (metadataBytes-2)/4*3*8 - 64
)

var errPosition = errors.New("malformed position")

func (p *position) encode() string {
	if len(p.acked) == 0 {
		return ""
	}
	bitmap := make([]byte, 1, 64)
	runs := []byte{'r'}
	bitmap[0] = 'b'
	next := p.prefix
	for i := 0; i < len(p.acked); {
		from := p.acked[i]
		to := from
		for ; i < len(p.acked) && p.acked[i] == to; i++ {
			to++
		}
		runs = binary.AppendUvarint(runs, uint64(from-next))
		runs = binary.AppendUvarint(runs, uint64(to-from))
		next = to
		if to-p.prefix > spanLimit {
			bitmap = nil
		}
		for o := from; o < to && bitmap != nil; o++ {
			at := int(o - p.prefix)
			for len(bitmap)-1 <= at/8 {
				bitmap = append(bitmap, 0)
			}
			bitmap[1+at/8] |= 1 << (at % 8)
		}
	}
	b := runs
	if bitmap != nil && len(bitmap) < len(runs) {
		b = bitmap
	}
	if base64.StdEncoding.EncodedLen(len(b))+len(positionTag) > metadataBytes {
		return "" // too long, which spanLimit should prevent; omitting the acks is safe and only causes redeliveries
	}
	return positionTag + base64.StdEncoding.EncodeToString(b)
}

// decodePosition works out which offsets are acked, from a committed offset and its metadata. If the metadata is not in our format, it
// returns an error. The result is still usable then: it counts only the offsets below the committed offset as acked.
func decodePosition(prefix int64, metadata string) (position, error) {
	p := position{prefix: prefix}
	if metadata == "" {
		return p, nil
	}
	if len(metadata) < len(positionTag) || metadata[:len(positionTag)] != positionTag {
		return p, fmt.Errorf("mark: %w", errPosition)
	}
	b, err := base64.StdEncoding.DecodeString(metadata[len(positionTag):])
	if err != nil || len(b) == 0 || len(b) > metadataBytes || prefix < 0 {
		return p, fmt.Errorf("text: %w", errPosition)
	}
	kind, b := b[0], b[1:]
	switch kind {
	case 'b':
		for i, c := range b {
			for ; c != 0; c &= c - 1 {
				p.acked = append(p.acked, prefix+int64(8*i+bits.TrailingZeros8(c)))
			}
		}
		return p, nil
	case 'r':
		acked, ok := decodeRuns(prefix, b)
		if !ok {
			return p, fmt.Errorf("runs: %w", errPosition)
		}
		p.acked = acked
		return p, nil
	}
	return p, fmt.Errorf("kind %q: %w", kind, errPosition)
}

func decodeRuns(next int64, b []byte) (acked []int64, ok bool) {
	for limit := next + spanLimit; len(b) > 0; {
		for i := range 2 {
			n, w := binary.Uvarint(b)
			if w <= 0 || n > spanLimit || next+int64(n) > limit {
				return nil, false
			}
			b = b[w:]
			for range n * uint64(i) {
				acked = append(acked, next)
				next++
			}
			next += int64(n) * int64(1-i)
		}
	}
	return acked, true
}
