package claimcheck

import (
	"bytes"
	"crypto/sha256"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
)

func macOf(s *macStore, number uint64, parts ...[]byte) mac {
	of := s.writer(number)
	defer of.free()
	for _, p := range parts {
		of.write(p)
	}
	return of.sum()
}

func chunksOf(seed byte, n int) [][]byte {
	data := make([]byte, n*macChunk)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return slices.Collect(slices.Chunk(data, macChunk))
}

func TestMACIsOfTheBytesAndNotOfTheWrites(t *testing.T) {
	t.Parallel()
	s := newMACStore()
	data := bytes.Join(chunksOf(1, 3), nil)[:2*macChunk+777]
	want := macOf(s, 1, data)
	for _, n := range []int{1000, macChunk - 1, macChunk, macChunk + 1, len(data)} {
		if got := macOf(s, 1, slices.Collect(slices.Chunk(data, n))...); got != want {
			t.Errorf("in writes of %d bytes: another MAC", n)
		}
	}
}

// The MAC depends on the position of each chunk, and on the payload.
func TestMACTellsEveryChange(t *testing.T) {
	t.Parallel()
	s := newMACStore()
	c := chunksOf(2, 4)
	zero := make([]byte, macChunk)
	seen := map[mac]string{}
	for name, parts := range map[string][][]byte{
		"as it was": c, "swapped": {c[1], c[0], c[2], c[3]}, "swapped later": {c[0], c[1], c[3], c[2]},
		"without the first": c[1:], "without the last": c[:3], "without one": {c[0], c[2], c[3]},
		"twice": {c[0], c[1], c[1], c[2], c[3]}, "one for another": {c[0], c[1], c[2], c[2]},
		"a byte more": {c[0], c[1], c[2], c[3], {0}}, "a byte less": {c[0], c[1], c[2], c[3][:macChunk-1]},
		"zeros": {zero}, "more zeros": {zero, zero}, "a zero": {{0}}, "nothing": nil,
	} {
		got := macOf(s, 7, parts...)
		if other, ok := seen[got]; ok {
			t.Errorf("%q and %q have the same MAC", name, other)
		}
		seen[got] = name
	}
	if macOf(s, 8, c...) == macOf(s, 7, c...) {
		t.Error("another payload's number: the same MAC")
	}
	if macOf(newMACStore(), 7, c...) == macOf(s, 7, c...) {
		t.Error("another process's key: the same MAC")
	}
}

// A remembered MAC is used only for the payload that it was computed for. Other payloads are verified by their hash.
func TestPayloadsWithoutAMACAreCheckedByTheirHash(t *testing.T) {
	t.Parallel()
	s, data := newMACStore(), []byte("payload")
	claim := func(object string) *Claim { return &Claim{Store: "main", Object: object, SHA256: sha256.Sum256(data)} }
	keep := func(s *macStore, object string) {
		of := s.begin()
		defer of.free()
		of.write(data)
		s.add(claim(object), of)
	}
	hold := func(s *macStore, c *Claim, wantMAC bool) {
		t.Helper()
		for _, read := range []string{"payload", "Payload"} {
			held := s.check(c)
			held.write([]byte(read))
			if _, is := held.(*macCheck); is != wantMAC || held.intact() != (read == "payload") {
				t.Errorf("%s, %q: checked by a MAC: %v, right %v", c.Object, read, is, held.intact())
			}
			held.free()
		}
	}
	keep(s, "a")
	hold(s, claim("a"), true)
	hold(s, claim("b"), false)
	hold(nil, claim("a"), false)
	other := claim("a")
	other.SHA256[0] ^= 1
	if _, is := s.check(other).(*hashCheck); !is {
		t.Error("a claim with another hash is checked by the MAC")
	}
	for i := range maxStoredMACs {
		keep(s, strconv.Itoa(i))
	}
	if len(s.byName) > maxStoredMACs {
		t.Errorf("%d MACs are remembered, want at most %d", len(s.byName), maxStoredMACs)
	}
	hold(s, claim("a"), false)
	keep(nil, "a")
}
