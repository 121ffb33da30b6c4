package claimcheck

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/cpu"
)

// A process mostly delivers payloads that it has just stored itself. It verifies them with a MAC that it computed while storing
// them, because recomputing SHA-256 would be most of the cost of sending a payload to a subscriber.
//
//	in:  payload --> SHA-256, for the claim, which every process can check
//	            '--> MAC, remembered by this process under the object's name
//	out: payload --> compared by its MAC if this process has one, else by SHA-256
//
// Nobody else can forge the MAC, because its key never leaves the process. So it is as reliable as SHA-256, and five times as fast on
// processors that accelerate both. The algorithm is AES-GMAC (NIST SP 800-38D), applied chunk by chunk. Cached payloads need no MAC.

// macIsFast reports whether the processor has the instructions that make the MAC worthwhile.
var macIsFast = cpu.X86.HasAES && cpu.X86.HasPCLMULQDQ || cpu.ARM64.HasAES && cpu.ARM64.HasPMULL

const (
	macSize       = 16
	macChunk      = 64 << 10
	maxStoredMACs = 8192 // each remembered MAC takes less than 200 bytes
)

type mac [macSize]byte

// macStore computes and remembers the MACs of payloads that this process stored. A nil *macStore computes no MACs.
type macStore struct {
	aead   cipher.AEAD
	number atomic.Uint64 // serial number of the last payload that got a MAC

	mu     sync.Mutex
	byName map[string]storedMAC // keyed by storedName; cleared when it reaches maxStoredMACs
}

// storedMAC is a payload's MAC, with the serial number and hash that identify the payload.
type storedMAC struct {
	number uint64
	sha256 [sha256.Size]byte
	mac    mac
}

// newMACStore returns a macStore with a random key. It returns nil in strict FIPS 140 mode, which forbids caller-chosen nonces.
func newMACStore() *macStore {
	var key [16]byte
	_, _ = rand.Read(key[:]) // never fails
	block, err := aes.NewCipher(key[:])
	if err != nil {
		return nil
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		return nil
	}
	return &macStore{aead: aead, byName: map[string]storedMAC{}}
}

// begin starts computing the MAC of an incoming payload.
func (s *macStore) begin() *macWriter {
	if s == nil {
		return nil
	}
	return s.writer(s.number.Add(1))
}

func (s *macStore) writer(number uint64) *macWriter {
	b, _ := macBuffers.Get().(*macBuffer)
	clear(b[:macSize]) // these bytes hold the MAC of the preceding chunks, which starts as zero
	return &macWriter{aead: s.aead, number: number, buf: b, n: macSize}
}

// add remembers the MAC of c's payload. It does nothing if the writer is nil.
func (s *macStore) add(c *Claim, of *macWriter) {
	if s == nil || of == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.byName) >= maxStoredMACs {
		clear(s.byName)
	}
	s.byName[storedName(c.Store, c.Object)] = storedMAC{of.number, c.SHA256, of.sum()}
}

// check verifies a payload as it is read from the store.
type check interface {
	write(p []byte)
	// intact reports, after the last write, whether the payload is unchanged.
	intact() bool
	free()
}

// check returns a verifier for c's payload. It uses the fast MAC if this process remembers the payload's MAC, and SHA-256 otherwise.
func (s *macStore) check(c *Claim) check {
	if s != nil {
		s.mu.Lock()
		k, ok := s.byName[storedName(c.Store, c.Object)]
		s.mu.Unlock()
		if ok && k.sha256 == c.SHA256 {
			return &macCheck{s.writer(k.number), k.mac}
		}
	}
	return &hashCheck{sha256.New(), c.SHA256}
}

type hashCheck struct {
	sum  hash.Hash
	want [sha256.Size]byte
}

func (c *hashCheck) write(p []byte) { c.sum.Write(p) }
func (c *hashCheck) intact() bool   { return [sha256.Size]byte(c.sum.Sum(nil)) == c.want }
func (c *hashCheck) free()          {}

type macCheck struct {
	*macWriter
	want mac
}

func (c *macCheck) intact() bool { return c.sum() == c.want }

// macWriter computes a payload's MAC chunk by chunk. Each round takes the previous MAC and the next chunk as input, so a dropped or
// reordered chunk changes the result. Each round has its own nonce, as GMAC requires. A nil *macWriter does nothing.
type macWriter struct {
	aead   cipher.AEAD
	number uint64
	chunk  uint32
	buf    *macBuffer
	n      int // bytes of buf in use
}

// macBuffer is the MAC so far, followed by the chunk.
type macBuffer [macSize + macChunk]byte

var macBuffers = sync.Pool{New: func() any { return new(macBuffer) }}

func (s *macWriter) write(p []byte) {
	if s == nil {
		return
	}
	for len(p) > 0 {
		if s.n == len(s.buf) {
			s.endChunk()
		}
		k := copy(s.buf[s.n:], p)
		s.n, p = s.n+k, p[k:]
	}
}

// endChunk adds the buffered chunk to the MAC. The buffer holds the previous MAC followed by the chunk. Afterwards it holds only the new
// MAC.
func (s *macWriter) endChunk() {
	var nonce [12]byte
	binary.BigEndian.PutUint64(nonce[:], s.number)
	binary.BigEndian.PutUint32(nonce[8:], s.chunk)
	// Pass the chunk as additional data with no plaintext, so that Seal only computes a MAC.
	var sum mac
	s.aead.Seal(sum[:0], nonce[:], nil, s.buf[:s.n])
	copy(s.buf[:], sum[:])
	s.n = macSize
	s.chunk++
}

// sum returns the final MAC. write must not be called afterwards.
func (s *macWriter) sum() mac {
	s.endChunk()
	return mac(s.buf[:macSize])
}

// free returns the buffer to the pool.
func (s *macWriter) free() {
	if s == nil || s.buf == nil {
		return
	}
	macBuffers.Put(s.buf)
	s.buf = nil
}
