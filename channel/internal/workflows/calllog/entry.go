package calllog

import (
	"crypto/sha256"
	"encoding/binary"
	"iter"
)

// Key is a hash that identifies a run, or a text stored with Chain.Share.
type Key [16]byte

func KeyOf(texts ...string) Key {
	all := make([]byte, 0, 256)
	for _, text := range texts {
		all = append(binary.AppendUvarint(all, uint64(len(text))), text...)
	}
	sum := sha256.Sum256(all)
	return Key(sum[:])
}

// Activation identifies the work of a run between two checkpoints. Number increases with each activation.
type Activation struct {
	Run    Key
	Number uint32
}

type flags byte

const (
	isMarker flags = 1 << iota
	// isCopy marks an entry that Trim copied to the end of the log. When two entries compete for the same place in a run, readers normally
	// accept the earlier one. But they always accept a copy, because its original came first.
	isCopy
	// isShared marks an entry of a text stored by Chain.Share. Such entries belong to no run, so finishing a run does not remove them.
	isShared
	// beginsWrite and endsWrite delimit a write, which may span several entries. Readers skip a write that a crash left incomplete.
	beginsWrite
	endsWrite
)

// entry is one item in the call log: either data that a run appended, or an end marker written by Finish. Times are Unix milliseconds.
type entry struct {
	flags flags
	Activation
	at int64
	// due is set only in an end marker, and decides how long the marker is kept. See Log.Finish.
	due int64

	id, after uint64 // after is the predecessor's id, or 0 for the first entry
	holder    uint64
	data      []byte
}

// A record consists of a format byte followed by entries. Numbers are little-endian, and field sizes are in bytes:
//
//	end marker   flags:1 run:16 number:4 at:8 due:8
//	other entry  flags:1 run:16 number:4 at:8 id:8 after:8 holder:8 length:4 data
const (
	format     = 1
	commonSize = 1 + len(Key{}) + 4 + 8
	markSize   = commonSize + 8
	headSize   = commonSize + 3*8 + 4
)

var order = binary.LittleEndian

func (e *entry) size() int {
	if e.flags&isMarker != 0 {
		return markSize
	}
	return headSize + len(e.data)
}

func (e *entry) appendTo(record []byte) []byte {
	if len(record) == 0 {
		record = append(record, format)
	}
	record = append(append(record, byte(e.flags)), e.Run[:]...)
	record = order.AppendUint64(order.AppendUint32(record, e.Number), uint64(e.at))
	if e.flags&isMarker != 0 {
		return order.AppendUint64(record, uint64(e.due))
	}
	record = order.AppendUint64(order.AppendUint64(order.AppendUint64(record, e.id), e.after), e.holder)
	return append(order.AppendUint32(record, uint32(len(e.data))), e.data...)
}

// entriesOf yields the entries of a record, and stops at the first malformed one. The entries share the record's memory.
func entriesOf(record []byte) iter.Seq[entry] {
	return func(yield func(entry) bool) {
		if len(record) == 0 || record[0] != format {
			return
		}
		for rest := record[1:]; len(rest) >= markSize; {
			e := entry{flags: flags(rest[0]), Activation: Activation{Key(rest[1:]), order.Uint32(rest[17:])}, at: int64(order.Uint64(rest[21:]))}
			switch own := rest[commonSize:]; {
			case e.flags&isMarker != 0:
				e.due = int64(order.Uint64(own))
			case len(rest) < headSize || int64(order.Uint32(own[24:])) > int64(len(rest)-headSize):
				return
			default:
				e.id, e.after, e.holder = order.Uint64(own), order.Uint64(own[8:]), order.Uint64(own[16:])
				e.data = rest[headSize:][:order.Uint32(own[24:])]
			}
			if rest = rest[e.size():]; !yield(e) {
				return
			}
		}
	}
}
