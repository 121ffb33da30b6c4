package flow

import (
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// MinKey is the minimum length of a signing key, in bytes.
const MinKey = 16

// ErrForged says that an internal header was not made by a holder of our key.
var ErrForged = errors.New("signature does not match")

// Signer signs internal headers, and checks them. It needs SetKeys before its first use.
type Signer struct {
	keys atomic.Pointer[[][]byte] // the first key signs; all keys verify
}

// SetKeys replaces the keys. The first key signs from now on. All keys verify, so that existing records stay readable; see
// internal/dispatcher/signing. On error the keys are unchanged.
func (s *Signer) SetKeys(keys ...[]byte) error {
	if len(keys) == 0 {
		return errors.New("set keys: there is none")
	}
	for i := range keys {
		if len(keys[i]) < MinKey {
			return fmt.Errorf("set keys: key %d has %d bytes, want at least %d", i, len(keys[i]), MinKey)
		}
	}
	keys = slices.Clone(keys)
	s.keys.Store(&keys)
	return nil
}

func mac(key []byte, e *event.Event, payload string) []byte {
	h := hmac.New(sha256.New, key)
	for _, part := range [...]string{e.ID, e.Source, payload} {
		// Prefix each part with its length, so that ("a","bc") and ("ab","c") hash differently.
		fmt.Fprintf(h, "%d:%s", len(part), part)
	}
	return h.Sum(nil)
}

func (s *Signer) sign(e *event.Event, payload string) []byte {
	return mac((*s.keys.Load())[0], e, payload)
}

// signed reports whether sum is a valid signature under any of our keys.
func (s *Signer) signed(sum []byte, e *event.Event, payload string) bool {
	return slices.ContainsFunc(*s.keys.Load(), func(key []byte) bool { return hmac.Equal(sum, mac(key, e, payload)) })
}
