package claimcheck_test

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Outsiders can use a leaked key to forge links, but they cannot write records. Record headers signed with that key therefore
// stay valid.
func TestALeakedKeyIsGoodForRecordsAndNotForLinks(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	leaked, next := bytes.Repeat([]byte("l"), 32), bytes.Repeat([]byte("n"), 32)
	k, err := claimcheck.NewKeys(leaked)
	if err != nil {
		t.Fatal(err)
	}
	room, err := claimcheck.New(claimcheck.Config{
		Stores: map[string]claimcheck.Store{"main": f.store}, Current: "main", Keys: k, TTL: ttl, Slack: slack, Now: f.clock.now,
	})
	if err != nil {
		t.Fatal(err)
	}
	c := f.put(t, []byte("x"))
	signed := func() (header, link string) {
		header, err := room.Header(c)
		if err != nil {
			t.Fatal(err)
		}
		if link, err = room.Link(t.Context(), c, time.Hour); err != nil {
			t.Fatal(err)
		}
		return header, link
	}
	header, link := signed()
	if err := k.Set(claimcheck.Secret{Bytes: next}, claimcheck.Secret{Bytes: leaked, RecordsOnly: true}); err != nil {
		t.Fatal(err)
	}
	if _, err := room.ParseHeader(header, owner); err != nil {
		t.Errorf("a record in a log is lost: %v", err)
	}
	if _, _, err := room.ParseLink(link); !errors.Is(err, claimcheck.ErrSignature) {
		t.Errorf("a link by the leaked key: %v", err)
	}
	header, link = signed()
	_, err = room.ParseHeader(header, owner)
	_, _, errLink := room.ParseLink(link)
	if err := errors.Join(err, errLink); err != nil {
		t.Errorf("by the next key: %v", err)
	}
	if k.Set() == nil || k.Set(claimcheck.Secret{Bytes: leaked, RecordsOnly: true}) == nil {
		t.Error("nothing signs, and that is no error")
	}
}
