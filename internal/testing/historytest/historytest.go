// Package historytest provides a SQLite run history database for tests.
package historytest

import (
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/history/historydb"
	"github.com/sidestep-dev/sidestep/with/sqlite"
)

// New returns an empty history, which is closed when the test ends.
func New(t testing.TB) *historydb.DB {
	db := historydb.SQLite(sqlite.Open, filepath.Join(t.TempDir(), "history.db"), slog.New(slog.DiscardHandler))
	t.Cleanup(func() {
		if err := db.Close(); err != nil {
			t.Errorf("close the history: %v", err)
		}
	})
	return db
}
