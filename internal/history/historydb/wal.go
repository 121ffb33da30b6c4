package historydb

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

// A deleted run's data stays in SQLite's files until a checkpoint empties the write-ahead log. Any reader, even in another process, can
// block the checkpoint. The periodic cleanup (Sweep) therefore retries it.

// checkpointWait is how long a checkpoint waits for readers. Nothing is written meanwhile.
const checkpointWait = 500 * time.Millisecond

type walState struct {
	// hasErased is set if Forget has deleted a run since the write-ahead log was last emptied.
	hasErased atomic.Bool
	// wasEmptied is set once this process has emptied the write-ahead log. Until then, the log may contain runs that the previous process
	// erased.
	wasEmptied atomic.Bool
}

// eraseFromFiles forces a WAL checkpoint, which removes a deleted run's data from SQLite's files. It waits briefly for readers that block
// the checkpoint. It skips that wait if the previous checkpoint was blocked too.
func (db *DB) eraseFromFiles(ctx context.Context) error {
	return db.withWriter(ctx, func(ctx context.Context, w *writer) error {
		if db.wal.hasErased.Swap(true) {
			return db.checkpoint(ctx, w, 0)
		}
		return db.checkpoint(ctx, w, checkpointWait)
	})
}

func (db *DB) finishErasing(ctx context.Context) error {
	if db.file == "" || db.Unused() || db.wal.wasEmptied.Load() && !db.wal.hasErased.Load() {
		return nil
	}
	return db.withWriter(ctx, func(ctx context.Context, w *writer) error { return db.checkpoint(ctx, w, checkpointWait) })
}

func (db *DB) checkpoint(ctx context.Context, w *writer, wait time.Duration) error {
	const setTimeout = "PRAGMA busy_timeout = %d"
	var usual, busy, pages, copied int
	if err := w.conn.QueryRowContext(ctx, "PRAGMA busy_timeout").Scan(&usual); err != nil {
		return err
	}
	if err := w.script(ctx, fmt.Sprintf(setTimeout, wait.Milliseconds())); err != nil {
		return err
	}
	if err := w.conn.QueryRowContext(ctx, "PRAGMA wal_checkpoint(TRUNCATE)").Scan(&busy, &pages, &copied); err != nil {
		return err
	}
	if busy == 0 {
		db.wal.hasErased.Store(false)
		db.wal.wasEmptied.Store(true)
	}
	return w.script(ctx, fmt.Sprintf(setTimeout, usual))
}
