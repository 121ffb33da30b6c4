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

// domain is prepended to a Slip's bytes before signing, so that nobody can reuse the signature for another kind of message.
const domain = "sidestep slip 1\x00"

var encoding = base64.RawURLEncoding

// Key is the key under which a Signer caches a signed Slip.
type Key struct {
	// Pod identifies the pod that is to run the steps, as in Slip.Pod.
	Pod string
	// Chain is any string that identifies the Slip's content. The caller must use a new string when the steps or the routing table change,
	// or it will get a stale Slip from the cache.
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

// maxSigned limits the total size of the headers that a Signer caches, in bytes.
const maxSigned = 8 << 20

// entryOverhead is roughly the memory that a cache entry needs besides its header.
const entryOverhead = 256

// NewSigner returns a Signer, which does not need to be closed.
func NewSigner(key ed25519.PrivateKey) *Signer {
	return &Signer{key: key, now: time.Now, slips: make(map[Key]signed)}
}

// Header returns the signed Slip that is cached under k, as a header value. If there is none, or half of its Lifetime has passed, Header
// calls build, and signs and caches the result. It returns the same errors as Sign.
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

// ErrLarge means that an encoded Slip exceeds MaxSlipBytes. The caller must list fewer steps. It wraps ErrSlip.
var ErrLarge = fmt.Errorf("%w: too large", ErrSlip)

// Sign encodes and signs a Slip, and returns it as a header value. It does not use the cache. Errors wrap ErrSlip.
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
