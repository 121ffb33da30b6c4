package claimcheck_test

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/testing/memstore"
)

func roomOf(t *testing.T, stores map[string]claimcheck.Store, current string) *claimcheck.Checkroom {
	t.Helper()
	r, err := claimcheck.New(claimcheck.Config{Stores: stores, Current: current, Keys: keys(t, "a")})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func putNote(t *testing.T, r *claimcheck.Checkroom, name, text string) {
	t.Helper()
	if err := r.PutNote(t.Context(), "ns", name, []byte(text)); err != nil {
		t.Fatal(err)
	}
}

// wantNote checks a note's text. If want is empty, the note must not exist.
func wantNote(t *testing.T, r *claimcheck.Checkroom, name, want string) {
	t.Helper()
	got, err := r.Note(t.Context(), "ns", name)
	if string(got) != want || (want == "") != errors.Is(err, claimcheck.ErrNotFound) {
		t.Errorf("note %s is %q, %v; want %q", name, got, err, want)
	}
}

func TestANoteIsFoundForADayAlsoInAFormerStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stores := map[string]claimcheck.Store{"old": memstore.New(), "new": memstore.New()}
		r := roomOf(t, stores, "old")
		putNote(t, r, "a", "first")
		putNote(t, r, "b", "first")
		if err := r.Use(stores, "new"); err != nil {
			t.Fatal(err)
		}
		putNote(t, r, "b", "second")
		holdsAfter := func(d time.Duration) bool {
			time.Sleep(d)
			_, swept := r.Sweep(t.Context(), refer())
			holds, err := r.Holds(t.Context(), "old")
			if err := errors.Join(swept, err); err != nil {
				t.Fatal(err)
			}
			return holds
		}
		if !holdsAfter(claimcheck.NoteTTL - time.Minute) {
			t.Error("the former store would be forgotten with its notes")
		}
		wantNote(t, r, "a", "first")
		wantNote(t, r, "b", "second")
		wantNote(t, r, "c", "")
		time.Sleep(2 * time.Minute)
		wantNote(t, r, "a", "")
		if holdsAfter(time.Hour) {
			t.Error("expired notes were not swept")
		}
	})
}

func TestANoteThatWasChangedOrRenamedIsNone(t *testing.T) {
	s := memstore.New()
	r := roomOf(t, map[string]claimcheck.Store{"main": s}, "main")
	putNote(t, r, "a", "secret")
	from, err := s.Open(t.Context(), "note/ns/a", 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	note, err := io.ReadAll(from)
	if err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string][]byte{"a": bytes.Replace(note, []byte("secret"), []byte("public"), 1), "b": note, "c": nil} {
		if err := s.Put(t.Context(), "note/ns/"+name, bytes.NewReader(content)); err != nil {
			t.Fatal(err)
		}
		wantNote(t, r, name, "")
	}
	for _, bad := range [][2]string{{"ns", "a/b"}, {"ns", ".."}, {"../payload", "a"}, {"", "a"}} {
		if err := r.PutNote(t.Context(), bad[0], bad[1], nil); !errors.Is(err, claimcheck.ErrName) {
			t.Errorf("a note %q: got %v, want ErrName", bad, err)
		}
	}
}
