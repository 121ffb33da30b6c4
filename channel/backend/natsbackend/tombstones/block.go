package tombstones

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/minio/highwayhash"
)

// A block is a sequence of entries with this layout (see writeMsgRecordLocked in nats-server's filestore.go):
//
//	length (4) | sequence (8) | time (8) | length of the subject (2) | subject, headers, payload | hash (8)
//
// A tombstone is an entry that has no subject and has the isTomb bit set in its sequence.
const (
	entryHeader = 22
	entryHash   = 8

	hasHeaders = 1 << 31 // flag bit in the length field
	isTomb     = 1 << 62 // flag bit in the sequence field
	isErased   = 1 << 63
)

// block is one file of a stream.
type block struct {
	path   string
	stream string
	index  int
}

// entry is a message or a tombstone in a block.
type entry struct {
	at       int
	sequence uint64
	time     int64
	tomb     bool
	erased   bool
}

// content reads the block's file, reusing buf if it is large enough.
func (b *block) content(buf []byte) ([]byte, error) {
	f, err := os.Open(b.path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	i, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if size := int(i.Size()); cap(buf) < size {
		buf = make([]byte, size)
	} else {
		buf = buf[:size]
	}
	_, err = io.ReadFull(f, buf)
	return buf, err
}

// walk calls f for each entry of a block. It stops at an incomplete entry, where the server would truncate the file.
func walk(content []byte, f func(entry)) {
	le := binary.LittleEndian
	for at := 0; at+entryHeader+entryHash <= len(content); {
		h := content[at : at+entryHeader]
		length := int(le.Uint32(h) &^ hasHeaders)
		if length < entryHeader+entryHash || length > len(content)-at {
			return
		}
		sequence := le.Uint64(h[4:])
		f(entry{
			at: at, sequence: sequence &^ (isTomb | isErased), time: int64(le.Uint64(h[12:])),
			tomb: sequence&isTomb != 0, erased: sequence&isErased != 0,
		})
		at += length
	}
}

// errUnknown means that a file does not have the expected format.
var errUnknown = errors.New("the hash of an entry is not what it should be")

// disarm neutralizes the tombstones at the given offsets by pointing them at sequence 0, which no message has. It replaces the
// file atomically.
func (b *block) disarm(content []byte, offsets []int) error {
	for _, at := range offsets {
		e := content[at : at+entryHeader+entryHash]
		if sum, err := b.hash(e); err != nil || !bytes.Equal(sum, e[entryHeader:]) {
			return errors.Join(err, errUnknown)
		}
		binary.LittleEndian.PutUint64(e[4:], isTomb)
		sum, err := b.hash(e)
		if err != nil {
			return err
		}
		copy(e[entryHeader:], sum)
	}
	return b.replace(content)
}

// hash returns the hash of an entry that has neither subject nor payload.
func (b *block) hash(e []byte) ([]byte, error) {
	key := sha256.Sum256(fmt.Appendf(nil, "%s-%d", b.stream, b.index))
	h, err := highwayhash.NewDigest64(key[:])
	if err != nil {
		return nil, err
	}
	h.Write(e[4:20])
	return h.Sum(nil), nil
}

func (b *block) replace(content []byte) error {
	f, err := os.CreateTemp(filepath.Dir(b.path), "mended-*")
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), b.path)
	}
	if err != nil {
		_ = os.Remove(f.Name())
	}
	return err
}
