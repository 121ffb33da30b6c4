// Package scope derives the Idempotency-Keys of calls. Dispatchers and sidecars share it, so that a step gets the same key from
// either. The hash must never change, because scopes are stored in records and steps remember keys.
package scope

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
)

const sumBytes = 16

// Length is the number of characters of a scope.
const Length = (sumBytes*8 + 5) / 6

// Of hashes texts into a top-level scope, encoded as base64url.
func Of(texts ...string) string { return Within("", texts...) }

// Within derives a nested scope from an outer scope and texts.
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
