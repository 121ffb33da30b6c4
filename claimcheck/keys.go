package claimcheck

import (
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync/atomic"
)

// minKey is the minimum length of a secret, in bytes.
const minKey = 32

// keyIDSize is the length of a key id, in bytes. The id is derived from the secret.
const keyIDSize = 4

// These are the MAC lengths in bytes. A header has the full HMAC-SHA256. A link is short-lived and is sent with every call to a
// step, so its MAC is cut to half, the minimum that RFC 2104, section 5, recommends.
const (
	headerMAC = sha256.Size
	linkMAC   = sha256.Size / 2
)

// Keys signs and verifies headers and links. The first secret signs, and all secrets verify. To rotate, append the new secret in
// every process, then move it to the front, then remove the old secret once its signatures have expired. A secret has at least 32
// random bytes, and all processes of an installation share the same secrets. Any goroutine may call Set while the keys are in
// use.
type Keys struct {
	keys atomic.Pointer[[]signingKey]
}

type signingKey struct {
	id           [keyIDSize]byte
	header, link []byte // link is nil if links signed with this secret are refused
}

// Secret is a secret from which signing keys are derived.
type Secret struct {
	Bytes []byte
	// RecordsOnly is for a leaked secret. Download links signed with it are rejected, but stored records stay readable. That is safe only
	// if whoever obtained the secret cannot write to the broker.
	RecordsOnly bool
}

// NewKeys derives a separate key for each purpose from each secret, so that a signature is valid for one purpose only.
func NewKeys(secrets ...[]byte) (*Keys, error) {
	all := make([]Secret, len(secrets))
	for i := range secrets {
		all[i].Bytes = secrets[i]
	}
	k := new(Keys)
	if err := k.Set(all...); err != nil {
		return nil, err
	}
	return k, nil
}

// Set replaces the secrets. On error the old secrets stay in use.
func (k *Keys) Set(secrets ...Secret) error {
	if len(secrets) == 0 || secrets[0].RecordsOnly {
		return errors.New("claim check: no signing key")
	}
	keys := make([]signingKey, len(secrets))
	for i, secret := range secrets {
		if len(secret.Bytes) < minKey {
			return fmt.Errorf("claim check: signing key %d has %d bytes, needs %d", i, len(secret.Bytes), minKey)
		}
		var err error
		if keys[i], err = deriveKey(secret.Bytes); err != nil {
			return fmt.Errorf("claim check: signing key %d: %w", i, err)
		}
		if secret.RecordsOnly {
			keys[i].link = nil
		}
	}
	k.keys.Store(&keys)
	return nil
}

func deriveKey(secret []byte) (k signingKey, err error) {
	id, err := hkdf.Key(sha256.New, secret, nil, "sidestep claim key id v1", keyIDSize)
	if err != nil {
		return k, err
	}
	copy(k.id[:], id)
	if k.header, err = hkdf.Key(sha256.New, secret, nil, "sidestep claim header v1", sha256.Size); err != nil {
		return k, err
	}
	k.link, err = hkdf.Key(sha256.New, secret, nil, "sidestep claim link v2", sha256.Size)
	return k, err
}

// use is the purpose of a signature. It selects a derived key and the length of the MAC.
type use struct {
	key func(*signingKey) []byte
	mac int
}

var (
	forHeader = use{func(k *signingKey) []byte { return k.header }, headerMAC}
	forLink   = use{func(k *signingKey) []byte { return k.link }, linkMAC}
)

// sign appends key id and MAC to a message.
func (k *Keys) sign(u use, message []byte) []byte {
	first := &(*k.keys.Load())[0]
	message = append(message, first.id[:]...)
	return append(message, u.sum(first, message)...)
}

// verify checks the output of sign and returns the message, or false.
func (k *Keys) verify(u use, signed []byte) ([]byte, bool) {
	if len(signed) < keyIDSize+u.mac {
		return nil, false
	}
	body, sum := signed[:len(signed)-u.mac], signed[len(signed)-u.mac:]
	message, id := body[:len(body)-keyIDSize], body[len(body)-keyIDSize:]
	keys := *k.keys.Load()
	for i := range keys {
		key := &keys[i]
		if string(key.id[:]) == string(id) && u.key(key) != nil && hmac.Equal(u.sum(key, body), sum) {
			return message, true
		}
	}
	return nil, false
}

func (u use) sum(k *signingKey, message []byte) []byte {
	h := hmac.New(sha256.New, u.key(k))
	h.Write(message)
	return h.Sum(nil)[:u.mac]
}
