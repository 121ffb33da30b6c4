// Package runhistory opens a dispatcher's configured history database, deletes old runs from it, and reports its health.
package runhistory

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/history/historydb"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// sweepInterval is the time between sweeps, which delete expired runs and refresh the metrics.
const sweepInterval = 15 * time.Second

// Database is a local *historydb.DB, or a client for one in another process.
type Database interface {
	history.Store
	SetMaxBytes(int64)
	Sweep(context.Context) error
	Close() error
}

// Postgres opens a PostgreSQL connection pool. The function Open in package with/postgres implements it.
type Postgres = func(login func(context.Context) (url, password string, err error)) *sql.DB

// Keeper manages the history database as the settings change. Call Use before its other methods.
type Keeper struct {
	// Default is used unless the settings select PostgreSQL. It is nil if the program was built without SQLite.
	Default Database
	// Postgres is nil if the program was built without a PostgreSQL driver.
	Postgres Postgres
	// Secrets copies a Kubernetes Secret to files, and returns the path for each key. In a cluster, secrets.Mirror.Keep implements it.
	Secrets func(ctx context.Context, who, secret string) (files map[string]string, err error)
	Logger  *slog.Logger

	choice  atomic.Pointer[choice]
	health  atomic.Pointer[health]
	closing sync.WaitGroup
}

// choice is the configuration in effect. Exactly one of db and off is set.
type choice struct {
	config manifest.Config
	db     Database
	off    error
}

// health is the database's state as of the last periodic cleanup.
type health struct {
	history.Extent
	err error
}

// Use applies settings without waiting for a database. To disable history, pass the reason as "off". Do not call Use concurrently.
func (k *Keeper) Use(c *manifest.Config, off string) {
	was, next := cmp.Or(k.choice.Load(), new(choice)), &choice{config: *c}
	switch p := c.RunHistory.Postgres; {
	case c.RunHistory.MaxBytes < 0:
		off = "run-history.maxBytes is 0 in config-sidestep"
	case off != "":
	case p.URL == "" && k.Default == nil:
		off = "this program was built without SQLite: set sidestep.Config.SQLite"
	case p.URL == "":
		next.db = k.Default
	case k.Postgres == nil:
		off = "this program was built without PostgreSQL: use the whole dispatcher, or in a program of your own sidestep.Config.Postgres"
	case was.db != nil && p == was.config.RunHistory.Postgres:
		next.db = was.db
	default:
		next.db = k.openPostgres(p)
	}
	if next.db != nil {
		next.db.SetMaxBytes(cmp.Or(c.RunHistory.MaxBytes, historydb.DefaultMaxBytes))
	} else {
		next.off = fmt.Errorf("%w: %s", history.ErrOff, off)
	}
	k.choice.Store(next)
	if fmt.Sprint(next.off) != fmt.Sprint(was.off) {
		k.Logger.Info(cmp.Or(next.off, errors.New("history is on")).Error())
	}
	if was.db != next.db {
		k.retire(was.db)
	}
}

// retire closes a PostgreSQL database in the background, because Close may block on a write to an unavailable server.
func (k *Keeper) retire(db Database) {
	if db != nil && db != k.Default {
		k.closing.Go(func() { _ = db.Close() })
	}
}

// Source implements history.Source.
func (k *Keeper) Source(namespace string) (history.Store, error) {
	switch c := k.choice.Load(); {
	case c.off != nil:
		return nil, c.off
	case !c.config.KeepsHistoryOf(namespace):
		return nil, errOwnBackend
	default:
		return c.db, nil
	}
}

var errOwnBackend = fmt.Errorf("%w: the namespace has a backend of its own: add it to run-history.namespaces in config-sidestep", history.ErrOff)

// Run periodically deletes old runs from the database, until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	for ok := true; ok; ok = sleep.For(ctx, sweepInterval) {
		k.sweep(ctx)
	}
}

func (k *Keeper) sweep(ctx context.Context) {
	now := new(health)
	if db := k.choice.Load().db; db != nil {
		if now.err = db.Sweep(ctx); now.err == nil {
			now.Extent, now.err = db.Extent(ctx, history.Query{})
		}
	}
	if ctx.Err() != nil {
		return
	}
	switch was := cmp.Or(k.health.Swap(now), new(health)); {
	case now.err != nil && was.err == nil:
		k.Logger.Warn("the database of history cannot be used; flows go on, and their history waits in its backlog", "error", now.err)
	case now.err == nil && was.err != nil:
		k.Logger.Info("the database of history fails no more")
	}
}

func (k *Keeper) Register(reg prometheus.Registerer) {
	gauge := func(name, help string, value func(*health) int64) {
		reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			return float64(value(cmp.Or(k.health.Load(), new(health))))
		}))
	}
	gauge("sidestep_history_database_failing", "1 while the database of history cannot be used.", func(h *health) int64 {
		if h.err != nil {
			return 1
		}
		return 0
	})
	gauge("sidestep_history_database_bytes", "Size of the history of runs.", func(h *health) int64 { return h.Bytes })
	gauge("sidestep_history_database_limit_bytes", "Size beyond which the oldest runs are deleted; 0 while history is off or fails.",
		func(h *health) int64 { return h.MaxBytes })
	gauge("sidestep_history_last_gap_timestamp_seconds", "End of the latest gap in the history of runs; 0 if it has none.", func(h *health) (last int64) {
		for _, g := range h.Gaps {
			last = max(last, g.Until.Unix())
		}
		return last
	})
}

func (k *Keeper) Close() error {
	k.retire(k.choice.Load().db)
	k.closing.Wait()
	if k.Default == nil {
		return nil
	}
	return k.Default.Close()
}
