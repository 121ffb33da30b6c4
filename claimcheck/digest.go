package claimcheck

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// A payload is followed by a trailer of hashes that verify its blocks. Both are in one object, so neither can exist without the other:
//
//	|  block 0  |  block 1  |  rest  | state 1 | state 2 | SHA-256 |
//	'--- payload, Claim.Size bytes --'---------- trailer ----------'
//	     its hash is Claim.SHA256       its hash is Claim.Blocks
//
// The trailer lets a reader verify one block without reading the others. While hashing the payload, we save SHA-256's intermediate value
// (its state, FIPS 180-4) after each block. Block i is intact if hashing it, starting from state i, gives state i+1. The last block must
// give the payload's hash. A different block of the same length could pass only through a SHA-256 collision.

// digester computes the hash and the trailer of a payload as it is streamed.
type digester struct {
	sum     hash.Hash
	inBlock int
	size    int64
	trailer []byte // the hash state after each full block: 32 bytes per MiB of payload
}

func newDigester() *digester { return &digester{sum: sha256.New()} }

func (d *digester) write(p []byte) {
	d.size += int64(len(p))
	for len(p) > 0 {
		n := min(len(p), BlockSize-d.inBlock)
		d.sum.Write(p[:n])
		d.inBlock += n
		p = p[n:]
		if d.inBlock == BlockSize {
			state := stateOf(d.sum)
			d.trailer = append(d.trailer, state[:]...)
			d.inBlock = 0
		}
	}
}

// finish returns the hashes of the payload and of the trailer. write must not be called afterwards.
func (d *digester) finish() (whole, trailer [sha256.Size]byte) {
	d.sum.Sum(whole[:0])
	d.trailer = append(d.trailer, whole[:]...)
	d.sum.Write(d.trailer) // hash the trailer too, so that payloadReader.SHA256 covers the entire stored object
	return whole, sha256.Sum256(d.trailer)
}

// trailerSize returns the size of the trailer for a payload of size bytes.
func trailerSize(size int64) int64 { return (size/BlockSize + 1) * sha256.Size }

// These describe how crypto/sha256 marshals a digest after a multiple of 64 bytes of input: a magic string, the state, an empty
// input buffer, and the number of bytes hashed.
const (
	stateMagic = "sha\x03"
	stateForm  = len(stateMagic) + sha256.Size + sha256.BlockSize + 8
)

// stateOf returns the internal state of h, which must have hashed a whole number of blocks.
func stateOf(h hash.Hash) (state [sha256.Size]byte) {
	var form [stateForm]byte
	b, err := h.(encoding.BinaryAppender).AppendBinary(form[:0])
	if err != nil || len(b) != stateForm || string(b[:len(stateMagic)]) != stateMagic {
		panic("claimcheck: crypto/sha256 keeps its state in another form")
	}
	copy(state[:], b[len(stateMagic):])
	return state
}

// resume returns a SHA-256 that continues from a state reached after size bytes.
func resume(state []byte, size int64) hash.Hash {
	form := append(make([]byte, 0, stateForm), stateMagic...)
	form = append(append(form, state...), make([]byte, sha256.BlockSize)...)
	form = binary.BigEndian.AppendUint64(form, uint64(size))
	h := sha256.New()
	if err := h.(encoding.BinaryUnmarshaler).UnmarshalBinary(form); err != nil {
		panic("claimcheck: crypto/sha256 keeps its state in another form")
	}
	return h
}

// blockIs reports whether the block matches c's payload at the given offset, which is a multiple of BlockSize.
func blockIs(c *Claim, trailer []byte, at int64, block []byte) bool {
	h := sha256.New()
	if i := at / BlockSize; i > 0 {
		h = resume(trailer[(i-1)*sha256.Size:i*sha256.Size], at)
	}
	h.Write(block)
	if end := at + int64(len(block)); end == c.Size {
		return [sha256.Size]byte(h.Sum(nil)) == c.SHA256
	}
	i := at / BlockSize * sha256.Size
	return len(block) == BlockSize && stateOf(h) == [sha256.Size]byte(trailer[i:i+sha256.Size])
}

// hashedStream reads an incoming payload and hashes it on the way.
type hashedStream interface {
	// next returns the next bytes, which are valid until the next call. Like Read, it may return both bytes and an error. Once it
	// has returned io.EOF, all bytes have been hashed.
	next(maxBytes int) ([]byte, error)
	stop()
}

// payloadReader produces the bytes to store for a payload: first the payload itself, then a trailer of block hashes. It hashes
// the payload and enforces its limits while reading. It must be closed.
type payloadReader struct {
	src     hashedStream
	cached  *cachedPayload // nil if the payload will not be cached
	limit   int64          // maximum size; 0 means no limit
	length  int64          // announced length; negative if unknown
	size    int64          // bytes read so far
	late    func() bool
	charge  charge
	digests *digester
	mac     *macWriter
	trailer *bytes.Buffer // set when the payload has ended
	whole   [sha256.Size]byte
	blocks  [sha256.Size]byte
}

func newPayloadReader(src io.Reader, limit, length int64, mac *macWriter, cached *cachedPayload) *payloadReader {
	d := newDigester()
	both := func(p []byte) {
		d.write(p)
		mac.write(p)
	}
	r := &payloadReader{limit: limit, length: length, digests: d, mac: mac, cached: cached}
	if cached != nil {
		r.src = newParallelHasher(src, cached.data, both)
	} else {
		r.src = newReadahead(src, length, both)
	}
	return r
}

func (r *payloadReader) close() {
	r.charge.end()
	r.src.stop()
	r.mac.free()
	r.cached.release()
}

// drain reads the rest of the payload, and stops before the trailer.
func (r *payloadReader) drain() (err error) {
	defer panics.AsError(&err)
	for r.trailer == nil && err == nil {
		_, err = r.more(maxCachedPayload)
	}
	return err
}

// complete returns c with the payload's size and hashes filled in. The payload must have been read to its end.
func (r *payloadReader) complete(c Claim) Claim {
	c.Size, c.SHA256, c.Blocks = r.size, r.whole, r.blocks
	return c
}

// Hashed may be implemented by the reader passed to Store.Put, so that a store does not have to hash the data again.
type Hashed interface {
	// SHA256 returns the hash of all bytes, once the reader has returned io.EOF.
	SHA256() []byte
}

// SHA256 implements Hashed.
func (r *payloadReader) SHA256() []byte { return r.digests.sum.Sum(nil) }

// Errors from storing a payload.
var (
	// ErrLength means that the payload's length differs from the announced length.
	ErrLength = errors.New("payload has not the length that was announced")
	// ErrSlow means that storing the payload took more than half of its TTL.
	ErrSlow = errors.New("payload took too long to come")
)

func (r *payloadReader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	at, err := r.Next(len(p))
	return copy(p, at), err
}

// Next implements Chunked.
func (r *payloadReader) Next(maxBytes int) ([]byte, error) {
	for r.trailer == nil {
		p, err := r.more(maxBytes)
		if err != nil || len(p) > 0 {
			return p, err
		}
	}
	if r.trailer.Len() == 0 {
		return nil, io.EOF
	}
	return r.trailer.Next(maxBytes), nil
}

// more returns the next bytes of the payload and enforces its limits. At the end of the payload it sets r.trailer.
func (r *payloadReader) more(maxBytes int) ([]byte, error) {
	p, err := r.src.next(maxBytes) // err is compared with == below, because a wrapped io.EOF is a failure
	r.size += int64(len(p))
	switch {
	case r.late != nil && r.late():
		return nil, fmt.Errorf("%w: %d bytes so far", ErrSlow, r.size)
	case r.limit > 0 && r.size > r.limit:
		return nil, fmt.Errorf("%w: more than %d bytes", ErrTooLarge, r.limit)
	case r.length >= 0 && r.size > r.length, err == io.EOF && r.length >= 0 && r.size < r.length:
		return nil, fmt.Errorf("%w: %d bytes, not %d", ErrLength, r.size, r.length)
	case len(p) > 0:
		if err := r.charge.add(int64(len(p)), max(0, r.length-r.size)); err != nil {
			return nil, err
		}
	}
	if err == io.EOF {
		r.whole, r.blocks = r.digests.finish()
		r.trailer = bytes.NewBuffer(r.digests.trailer)
		return p, nil
	}
	return p, err
}

// readTrailer reads the trailer of c's object and verifies it against c.Blocks.
func readTrailer(ctx context.Context, s Store, c *Claim) ([]byte, error) {
	r, err := s.Open(ctx, c.Object, c.Size, -1)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	trailer := make([]byte, trailerSize(c.Size))
	if _, err := io.ReadFull(r, trailer); err != nil {
		return nil, short(err)
	}
	if sha256.Sum256(trailer) != c.Blocks {
		return nil, fmt.Errorf("%w: block hashes", ErrCorrupt)
	}
	return trailer, nil
}

// short converts an EOF error to ErrCorrupt, since the stored object is truncated. Other errors pass through.
func short(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: shorter than it was", ErrCorrupt)
	}
	return err
}
