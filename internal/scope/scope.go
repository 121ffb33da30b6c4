// Package scope derives the Idempotency-Key header of each call from a scope, which is a hash that identifies a run or a part of one.
// Dispatchers and sidecars both use this package, so a step gets the same key from either. Never change the hash function: scopes are
// stored in records, and steps remember keys.
package scope

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
)

const sumBytes = 16

// Length is the length of the strings that Of and Within return.
const Length = (sumBytes*8 + 5) / 6

// Of returns a hash of the given strings, encoded as base64url.
func Of(texts ...string) string { return Within("", texts...) }

// Within is like Of, but also mixes in an earlier hash. For example, it derives the hash for a part of a run from the run's hash.
func Within(outer string, texts ...string) string {
	var text [Length]byte
	s := sum('s', outer, texts)
	base64.RawURLEncoding.Encode(text[:], s[:])
	return string(text[:])
}

// Key returns the Idempotency-Key of a call. The given texts identify the call within its scope. The key is formatted as a UUID
// (RFC 9562, version 8), because many services accept nothing else.
func Key(scope string, texts ...string) string {
	s := sum('k', scope, texts)
	s[6], s[8] = s[6]&0x0f|0x80, s[8]&0x3f|0x80
	key := [36]byte{8: '-', 13: '-', 18: '-', 23: '-'}
	hex.Encode(key[:], s[:4])
	hex.Encode(key[9:], s[4:6])
	hex.Encode(key[14:], s[6:8])
	hex.Encode(key[19:], s[8:10])
	hex.Encode(key[24:], s[10:])
	return string(key[:])
}

func sum(purpose byte, scope string, texts []string) [sumBytes]byte {
	var buf [256]byte
	b := appendText(append(buf[:0], purpose), scope)
	for _, t := range texts {
		b = appendText(b, t)
	}
	whole := sha256.Sum256(b)
	return [sumBytes]byte(whole[:])
}

// appendText writes the length first, which keeps ("a", "bc") and ("ab", "c") apart.
func appendText(b []byte, t string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(t))), t...)
}
