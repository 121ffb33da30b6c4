// Package sqlite lets a program keep the history of runs in its data folder: set sidestep.Config.SQLite to Open.
package sqlite

import (
	"database/sql"
	"path/filepath"

	"github.com/ncruces/go-sqlite3"
	"github.com/ncruces/go-sqlite3/driver"
)

// Commits are synced, because committed entries are then deleted from the backlog. Deleted rows are overwritten, so that
// "sidestep forget" really erases them. Checkpoints are rare, so that a frequently changed page is copied only once.
const pragmas = `
PRAGMA busy_timeout = 5000;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = FULL;
PRAGMA secure_delete = ON;
PRAGMA wal_autocheckpoint = 8192;
PRAGMA journal_size_limit = 67108864`

// Open opens the database in file, and creates the file if it does not exist.
func Open(file string) (*sql.DB, error) {
	file, err := filepath.Abs(file) // a name that begins with "file:" would be read as a URL
	if err != nil {
		return nil, err
	}
	return driver.Open(file, func(c *sqlite3.Conn) error { return c.Exec(pragmas) })
}
