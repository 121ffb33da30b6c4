package direct

import (
	"log/slog"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

func TestAnObjectThatCausesAPanicCountsAsDeleted(t *testing.T) {
	stored := map[string]bool{"n/a": true, "n/b": true}
	set := New("", slog.New(slog.DiscardHandler)).contained(func(key string, object any) bool {
		if object != nil {
			panic(panics.Injected{})
		}
		delete(stored, key)
		return true
	})
	if news := set("n/a", "changed"); !news || stored["n/a"] || !stored["n/b"] {
		t.Errorf("news: %t, stored: %v", news, stored)
	}
}
