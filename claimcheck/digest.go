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

// An object is the payload and its trailer. They are one object, so that neither
// can be without the other:
//
//	|  block 0  |  block 1  |  rest  | state 1 | state 2 | SHA-256 |
//	'---------- payload, Size -------'---------- trailer ----------'
//	  SHA256 of the claim               Blocks of the claim
//
// A state is SHA-256's intermediate hash value after a whole number of blocks (FIPS 180-4). So one
// pass yields both the payload's hash and a check for each block: block i is intact if it leads
// from state i to state i+1, or to the payload's hash if it is the last. Another block of the same
// length that does so would be a collision.

// digester hashes a payload on its way.
type digester struct {
	sum     hash.Hash
	inBlock int
	size    int64
	trailer []byte // 32 bytes per MiB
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

// finish ends the payload. Nothing may be written after it.
func (d *digester) finish() (whole, trailer [sha256.Size]byte) {
	d.sum.Sum(whole[:0])
	d.trailer = append(d.trailer, whole[:]...)
	d.sum.Write(d.trailer) // from here on it is the hash of the object
	return whole, sha256.Sum256(d.trailer)
}

// trailerSize returns the size of the trailer for a payload of size bytes.
func trailerSize(size int64) int64 { return (size/BlockSize + 1) * sha256.Size }

// The form in which crypto/sha256 keeps a digest that has taken whole chunks of
// 64 bytes only: its mark, the state, no bytes that wait, and their number so far.
const (
	stateMark = "sha\x03"
	stateForm = len(stateMark) + sha256.Size + sha256.BlockSize + 8
)

// stateOf returns the state of h, which has taken a whole number of blocks.
func stateOf(h hash.Hash) (state [sha256.Size]byte) {
	var form [stateForm]byte
	b, err := h.(encoding.BinaryAppender).AppendBinary(form[:0])
	if err != nil || len(b) != stateForm || string(b[:len(stateMark)]) != stateMark {
		panic("claimcheck: crypto/sha256 keeps its state in another form") // a test would have told
	}
	copy(state[:], b[len(stateMark):])
	return state
}

// resume returns a SHA-256 that continues from a state reached after size bytes.
func resume(state []byte, size int64) hash.Hash {
	form := append(make([]byte, 0, stateForm), stateMark...)
	form = append(append(form, state...), make([]byte, sha256.BlockSize)...)
	form = binary.BigEndian.AppendUint64(form, uint64(size))
	h := sha256.New()
	if err := h.(encoding.BinaryUnmarshaler).UnmarshalBinary(form); err != nil {
		panic("claimcheck: crypto/sha256 keeps its state in another form") // as above
	}
	return h
}

// blockIs reports whether block matches c's payload at offset at, a multiple of BlockSize.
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

// hashedStream is a payload on its way in, which is hashed meanwhile: a readahead or, for a payload
// that will be cached, a parallelHasher.
type hashedStream interface {
	// next returns the next bytes, which are valid until the next call, and maybe the error that
	// follows them. After io.EOF all bytes are hashed.
	next(most int) ([]byte, error)
	stop()
}

// payloadReader yields the content of an object: the payload, which it hashes and checks against
// its limits, then the trailer. It must be closed.
type payloadReader struct {
	src     hashedStream
	cached  *cachedPayload // nil if it will not be cached
	limit   int64          // 0 for none
	length  int64          // that was announced; < 0 if none was
	size    int64          // so far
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

// drain reads up to the trailer.
func (r *payloadReader) drain() (err error) {
	defer panics.AsError(&err)
	for r.trailer == nil && err == nil {
		_, err = r.more(maxCachedPayload)
	}
	return err
}

// complete returns c with the size and the hashes of the payload, which has ended.
func (r *payloadReader) complete(c Claim) Claim {
	c.Size, c.SHA256, c.Blocks = r.size, r.whole, r.blocks
	return c
}

// Hashed may be implemented by the reader of a Put. It spares a store that needs a hash a second pass.
type Hashed interface {
	// SHA256 returns the hash of all bytes, once the reader has returned io.EOF.
	SHA256() []byte
}

// SHA256 implements Hashed.
func (r *payloadReader) SHA256() []byte { return r.digests.sum.Sum(nil) }

// Errors of a payload on its way in.
var (
	// ErrLength: it has not the length that was announced.
	ErrLength = errors.New("payload has not the length that was announced")
	// ErrSlow: it took more than half of the time that payloads are kept.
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
func (r *payloadReader) Next(most int) ([]byte, error) {
	for r.trailer == nil {
		p, err := r.more(most)
		if err != nil || len(p) > 0 {
			return p, err
		}
	}
	if r.trailer.Len() == 0 {
		return nil, io.EOF
	}
	return r.trailer.Next(most), nil
}

// more returns the next bytes of the payload, checked against its limits; nothing if it has ended.
func (r *payloadReader) more(most int) ([]byte, error) {
	p, err := r.src.next(most) // only io.EOF itself is the end: a wrapped one is a failure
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

// readTrailer reads a claim's trailer and holds it to the claim.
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

// short turns an early end of an object into ErrCorrupt.
func short(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: shorter than it was", ErrCorrupt)
	}
	return err
}
