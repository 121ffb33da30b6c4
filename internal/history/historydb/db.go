package historydb

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/disk"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// DefaultMaxBytes is the default size cap. SetMaxBytes overrides it.
const DefaultMaxBytes = 1 << 30

const (
	// readers is how many queries run at once. Writing has a connection of its own.
	readers = 4
	// operationTimeout limits a query or transaction, including the wait for a connection or the write lock.
	operationTimeout = 30 * time.Second
)

var errClosed = errors.New("it is closed")

// DB is a history.Store. It connects when it is first used, and again after a failure.
type DB struct {
	*dialect
	connect  func() (*sql.DB, error)
	file     string // "" for PostgreSQL
	logger   *slog.Logger
	maxBytes atomic.Int64
	pool     atomic.Pointer[sql.DB] // nil until the schema is up to date
	wal      walState

	// Tests override the fields below.
	migrations           []string
	now                  func() time.Time
	space                func(dir string) (used, free int64, err error)
	activationsAtEachEnd int64

	writeLock chan struct{} // the write lock; guards the fields below
	writer    *writer
	lost      *history.Gap // the period lost with a damaged database file; nil once the new file records this gap
	closed    bool
}

var _ history.Store = (*DB)(nil)

// SQLite returns a DB backed by a file. Nothing else may write to the file.
func SQLite(open func(file string) (*sql.DB, error), file string, logger *slog.Logger) *DB {
	return newDB(sqlite, file, logger, func() (*sql.DB, error) {
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			return nil, err
		}
		return open(file)
	})
}

// PostgreSQL returns a DB backed by a server, which many processes may share. An empty searchPath means the connection's default.
func PostgreSQL(connect func() (*sql.DB, error), searchPath string, logger *slog.Logger) *DB {
	d := *postgres
	if searchPath != "" {
		d.setPath = "SELECT set_config('search_path', E'" + strings.NewReplacer(`\`, `\\`, "'", "''").Replace(searchPath) + "', true)"
		d.begin += "; " + d.setPath
	}
	return newDB(&d, "", logger, connect)
}

func newDB(d *dialect, file string, logger *slog.Logger, connect func() (*sql.DB, error)) *DB {
	db := &DB{
		dialect: d, connect: connect, file: file, logger: logger,
		migrations: migrations, now: time.Now, space: disk.Space, activationsAtEachEnd: activationsAtEachEnd, writeLock: make(chan struct{}, 1),
	}
	db.SetMaxBytes(DefaultMaxBytes)
	return db
}

// SetMaxBytes changes the cap, from the next Write or Sweep on.
func (db *DB) SetMaxBytes(n int64) { db.maxBytes.Store(n) }

// Close waits for any running write transaction, then closes the database.
func (db *DB) Close() error {
	db.writeLock <- struct{}{}
	defer func() { <-db.writeLock }()
	db.closed = true
	return db.disconnect()
}

func (db *DB) disconnect() error {
	db.dropWriter()
	if pool := db.pool.Swap(nil); pool != nil {
		return pool.Close()
	}
	return nil
}

func (db *DB) dropWriter() {
	if db.writer != nil {
		db.writer.close()
		db.writer = nil
	}
}

// Unused reports whether the database is an SQLite file that has not been created yet.
func (db *DB) Unused() bool {
	if db.file == "" || db.pool.Load() != nil {
		return false
	}
	_, err := os.Stat(db.file)
	return errors.Is(err, fs.ErrNotExist)
}

// withWriter calls f with the write connection, holding the write lock.
func (db *DB) withWriter(ctx context.Context, f func(context.Context, *writer) error) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	select {
	case db.writeLock <- struct{}{}:
		defer func() { <-db.writeLock }()
	case <-ctx.Done():
		return failure(ctx.Err())
	}
	try := func() error {
		err := panics.Contain(db.logger, func() error {
			if err := db.open(ctx); err != nil {
				return err
			}
			return f(ctx, db.writer)
		})
		if err != nil {
			db.dropWriter() // also rolls back any open transaction
		}
		return err
	}
	err := try()
	if db.file != "" && isDamage(err) {
		if err = db.setAside(err); err == nil {
			err = try()
		}
	}
	return failure(err)
}

// update runs f in a transaction.
func (db *DB) update(ctx context.Context, f func(*tx) error) error {
	return db.withWriter(ctx, func(ctx context.Context, w *writer) error { return w.transact(ctx, f) })
}

func (db *DB) open(ctx context.Context) (err error) {
	if db.closed {
		return errClosed
	}
	if db.writer != nil {
		return nil
	}
	pool := db.pool.Load()
	if pool == nil {
		if pool, err = db.connect(); err != nil {
			return err
		}
		pool.SetMaxOpenConns(readers + 1)
		pool.SetConnMaxIdleTime(time.Minute)
		defer func() {
			if db.pool.Load() == nil {
				pool.Close()
			}
		}()
	}
	if db.writer, err = newWriter(ctx, db, pool); err != nil {
		return err
	}
	if db.lost != nil {
		if err := db.writer.transact(ctx, func(t *tx) error { return t.addGap(db.lost) }); err != nil {
			return err
		}
		db.lost = nil
	}
	db.pool.Store(pool)
	return nil
}

// view runs f on a read-only snapshot of the database.
func (db *DB) view(ctx context.Context, f func(*reader) error) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	pool := db.pool.Load()
	if pool == nil {
		if err := db.withWriter(ctx, func(context.Context, *writer) error { pool = db.pool.Load(); return nil }); err != nil {
			return err
		}
	}
	snapshot, err := pool.BeginTx(ctx, &sql.TxOptions{ReadOnly: true, Isolation: db.snapshot})
	if err != nil {
		return failure(err)
	}
	defer snapshot.Rollback()
	if db.setPath != "" {
		if _, err := snapshot.ExecContext(ctx, db.setPath); err != nil {
			return failure(err)
		}
	}
	return failure(f(&reader{db.dialect, func(query string, args ...any) (*sql.Rows, error) {
		return snapshot.QueryContext(ctx, db.bind(query), args...)
	}}))
}

// failure wraps err to show that it came from the history database.
func failure(err error) error {
	if err == nil || errors.Is(err, history.ErrNotFound) {
		return err
	}
	return fmt.Errorf("the database of history: %w", err)
}

// isDamage recognises SQLITE_CORRUPT and SQLITE_NOTADB by their messages, which are the same in every driver.
func isDamage(err error) bool {
	return err != nil && (strings.Contains(err.Error(), "database disk image is malformed") || strings.Contains(err.Error(), "file is not a database"))
}

const damagedSuffix = ".damaged"

func (db *DB) hasDamagedFile() bool {
	if db.file == "" {
		return false
	}
	_, err := os.Stat(db.file + damagedSuffix)
	return err == nil
}

// setAside renames a damaged file so that a new one can be created. The damaged file is kept, as much of it can often be recovered.
func (db *DB) setAside(damage error) error {
	_ = db.disconnect() // closing a damaged file may well fail
	aside := db.file + damagedSuffix
	for _, suffix := range []string{"-shm", "-wal", ""} {
		_ = os.Remove(aside + suffix) // remove any earlier damaged file
		if err := os.Rename(db.file+suffix, aside+suffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return errors.Join(damage, err)
		}
	}
	db.logger.Error("the database of history is damaged: history begins anew", "kept", aside, "error", damage)
	db.lost = &history.Gap{From: time.Unix(0, 0), Until: db.now(), Reason: "the database was damaged"}
	return nil
}
