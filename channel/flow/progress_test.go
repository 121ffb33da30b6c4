package flow

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// Retry progress signed with a previous key is still read. Progress signed with an unknown key is rejected.
func TestARecordOfAFormerKeyGoesOnWhereItWas(t *testing.T) {
	key := func(letter string) []byte { return bytes.Repeat([]byte(letter), MinKey) }
	var sign Signer
	if err := sign.SetKeys(key("a")); err != nil {
		t.Fatal(err)
	}
	e := &event.Event{ID: "1", Source: "/x", Type: "t"}
	tried := &Progress{Tried: Tried{Tried: egress.Tried{Attempts: 3}}}
	read := func(h backend.Header) error {
		p, err := sign.Progress(&backend.Record{Header: []backend.Header{h}}, e, "uid")
		if err == nil && (p == nil || p.Tried.Attempts != 3) {
			t.Errorf("read %+v", p)
		}
		return err
	}
	byA := sign.Header(e, "uid", tried)
	if err := sign.SetKeys(key("b"), key("a")); err != nil {
		t.Fatal(err)
	}
	byB := sign.Header(e, "uid", tried)
	for _, h := range []backend.Header{byA, byB} {
		if err := read(h); err != nil {
			t.Error(err)
		}
	}
	if err := sign.SetKeys(key("b")); err != nil {
		t.Fatal(err)
	}
	if err := read(byB); err != nil {
		t.Error(err)
	}
	if err := read(byA); !errors.Is(err, ErrForged) {
		t.Errorf("a key that is forgotten is accepted: %v", err)
	}
	if sign.SetKeys() == nil || sign.SetKeys([]byte("short")) == nil {
		t.Error("no key, or a short one, is taken")
	}
}

func TestALongErrorIsCutBetweenLettersAndMarked(t *testing.T) {
	var sign Signer
	if err := sign.SetKeys(bytes.Repeat([]byte("a"), MinKey)); err != nil {
		t.Fatal(err)
	}
	e := &event.Event{ID: "1", Source: "/x", Type: "t"}
	for text, want := range map[string]string{
		strings.Repeat("ä", 128): strings.Repeat("ä", 128),
		strings.Repeat("ä", 129): strings.Repeat("ä", 126) + "...",
	} {
		h := sign.Header(e, "uid", &Progress{Tried: Tried{Tried: egress.Tried{Last: egress.Result{Err: errors.New(text)}}}})
		p, err := sign.Progress(&backend.Record{Header: []backend.Header{h}}, e, "uid")
		if err != nil {
			t.Fatal(err)
		}
		if got := p.Tried.Last.Err.Error(); got != want {
			t.Errorf("%d bytes are stored as %q", len(text), got)
		}
	}
}
