package historydb

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

// SQLite's files keep the pages of a deleted run until a checkpoint has emptied the write-ahead log. Any reader can hold that up,
// also one in another process, so each sweep tries again.

// checkpointWait is how long a checkpoint waits for readers. Nothing is written meanwhile.
const checkpointWait = 500 * time.Millisecond

type walState struct {
	// hasErased: a run was forgotten since the log was last emptied.
	hasErased atomic.Bool
	// wasEmptied is false at first, as the process before may have forgotten a run.
	wasEmptied atomic.Bool
}

// eraseFromFiles is called after a run was deleted. Of many runs in a row, only the first waits for a reader that stays.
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
