package callers

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/claimcheck/filestore"
)

func TestARepeatIsNotUnknownWhileItsNoteCannotBeRead(t *testing.T) {
	folder, err := filestore.Open(t.TempDir())
	keys, noKeys := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	if err = errors.Join(err, noKeys); err != nil {
		t.Fatal(err)
	}
	store := faultstore.New(folder)
	room, err := claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"a": store}, Current: "a", Keys: keys})
	if err != nil {
		t.Fatal(err)
	}
	claims, err := payload.NewClaims(payload.ClaimsConfig{Room: room})
	if err != nil {
		t.Fatal(err)
	}
	notes := &Notes{Codec: &payload.Codec{Claims: claims}}
	first, repeat := flow.Caller{Namespace: "ns", ID: "first"}, flow.Caller{Namespace: "ns", ID: "repeat"}
	if err := errors.Join(notes.Accept(t.Context(), first), notes.follow(t.Context(), repeat, first), notes.Accepted(t.Context(), repeat)); err != nil {
		t.Fatal(err)
	}
	store.SetPlan(func(_ faultstore.Op, name string) error {
		if strings.HasSuffix(name, "/repeat") {
			return claimcheck.ErrUnavailable
		}
		return nil
	})
	if err := notes.Accepted(t.Context(), repeat); !errors.Is(err, claimcheck.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
}
