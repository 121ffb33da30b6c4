// Package sqlite lets a program keep the history of runs in its data folder: set sidestep.Config.SQLite to Open.
package sqlite

import (
	"database/sql"
	"path/filepath"

	"github.com/ncruces/go-sqlite3"
	"github.com/ncruces/go-sqlite3/driver"
)

// pragmas configures each connection. synchronous is FULL because history entries are deleted from their queue once committed.
// secure_delete makes "sidestep forget" really erase rows. wal_autocheckpoint is high so that a frequently changed page is rarely
// copied to the database file.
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
