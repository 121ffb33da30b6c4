package wire

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"sync"
	"time"
)

// Lifetime is how long a routing slip stays valid after it was signed.
const Lifetime = 5 * time.Minute

// domain is prefixed to a slip before signing, so that the signature is not valid for any other kind of message.
const domain = "sidestep slip 1\x00"

var encoding = base64.RawURLEncoding

// Key identifies a slip in a Signer's cache.
type Key struct {
	// Pod is Slip.Pod.
	Pod string
	// Chain is the rest of the cache key, chosen by the caller. It must change whenever the slip's content would, as with new steps or a
	// new routing table.
	Chain string
}

// Signer signs routing slips and caches them, so that running a chain again on the same pod costs only a lookup.
type Signer struct {
	key ed25519.PrivateKey
	now func() time.Time

	mu    sync.RWMutex
	slips map[Key]signed
	bytes int
}

type signed struct {
	header  string
	expires time.Time
}

// maxSigned bounds a Signer's cache, in bytes of header.
const maxSigned = 8 << 20

// entryOverhead is roughly the memory that a cache entry needs besides its header.
const entryOverhead = 256

// NewSigner returns a Signer, which does not need to be closed.
func NewSigner(key ed25519.PrivateKey) *Signer {
	return &Signer{key: key, now: time.Now, slips: make(map[Key]signed)}
}

// Header returns the value of the slip header for k. It calls the build function if the slip is not in the cache or has less than
// half of its Lifetime left. Header returns the same errors as Sign.
func (s *Signer) Header(k Key, build func() *Slip) (string, error) {
	now := s.now()
	s.mu.RLock()
	e, ok := s.slips[k]
	s.mu.RUnlock()
	if ok && e.expires.Sub(now) > Lifetime/2 {
		return e.header, nil
	}
	slip := build()
	if slip.Expires.IsZero() {
		slip.Expires = now.Add(Lifetime)
	}
	header, err := s.Sign(slip)
	if err != nil {
		return "", err
	}
	s.keep(k, signed{header, slip.Expires}, now)
	return header, nil
}

func (s *Signer) keep(k Key, e signed, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old, ok := s.slips[k]; ok {
		s.bytes -= len(old.header) + entryOverhead
		delete(s.slips, k)
	}
	size := len(e.header) + entryOverhead
	if s.bytes+size > maxSigned {
		for k, e := range s.slips {
			if !e.expires.After(now) {
				s.drop(k, e)
			}
		}
	}
	for k, e := range s.slips { // evict arbitrary entries until the new one fits
		if s.bytes+size <= maxSigned {
			break
		}
		s.drop(k, e)
	}
	s.slips[k] = e
	s.bytes += size
}

func (s *Signer) drop(k Key, e signed) {
	s.bytes -= len(e.header) + entryOverhead
	delete(s.slips, k)
}

// ErrLarge means that a slip exceeds MaxSlipBytes, so the chain must be shortened. It wraps ErrSlip.
var ErrLarge = fmt.Errorf("%w: too large", ErrSlip)

// Sign returns the value of the slip header, bypassing the cache. Errors wrap ErrSlip.
func (s *Signer) Sign(slip *Slip) (string, error) {
	if err := slip.validate(); err != nil {
		return "", err
	}
	c := *slip
	if c.Expires.IsZero() {
		c.Expires = s.now().Add(Lifetime)
	}
	// The header has the form <version>.<slip>.<signature>.
	b := c.append(append(make([]byte, 0, 1024), domain...))
	signature := ed25519.Sign(s.key, b)
	body := b[len(domain):]
	out := make([]byte, 0, 4+encoding.EncodedLen(len(body))+encoding.EncodedLen(len(signature)))
	out = append(out, '0'+Version, '.')
	out = encoding.AppendEncode(out, body)
	out = encoding.AppendEncode(append(out, '.'), signature)
	if len(out) > MaxSlipBytes {
		return "", fmt.Errorf("%w: %d bytes, at most %d are taken", ErrLarge, len(out), MaxSlipBytes)
	}
	return string(out), nil
}
