// Package sqlite lets a program keep the history of runs in its data folder: set sidestep.Config.SQLite to Open.
package sqlite

import (
	"database/sql"
	"path/filepath"

	"github.com/ncruces/go-sqlite3"
	"github.com/ncruces/go-sqlite3/driver"
)

// pragmas configures each connection. With synchronous=FULL no commit is lost. That matters because a committed history entry is removed
// from its queue, and cannot be written again. With secure_delete, "sidestep forget" really erases rows. A high wal_autocheckpoint avoids
// copying frequently changed pages to the database file again and again.
const pragmas = `
PRAGMA busy_timeout = 5000;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = FULL;
PRAGMA secure_delete = ON;
PRAGMA wal_autocheckpoint = 8192;
PRAGMA journal_size_limit = 67108864`

// Open opens the database in file, and creates the file if it does not exist.
func Open(file string) (*sql.DB, error) {
	file, err := filepath.Abs(file) // make the path absolute, or SQLite would read a name starting with "file:" as a URL
	if err != nil {
		return nil, err
	}
	return driver.Open(file, func(c *sqlite3.Conn) error { return c.Exec(pragmas) })
}
