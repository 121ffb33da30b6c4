package historydb

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
	withsqlite "github.com/sidestep-dev/sidestep/with/sqlite"
)

var (
	noon  = time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	quiet = slog.New(slog.DiscardHandler)
)

// fixture is a database under test. Its clock is fixed at noon.
type fixture struct {
	testing.TB
	db *DB
}

func onSQLite(t testing.TB) fixture {
	return newFixture(t, SQLite(withsqlite.Open, filepath.Join(t.TempDir(), "a b?#%", "history.db"), quiet))
}

func newFixture(t testing.TB, db *DB) fixture {
	f := fixture{t, db}
	db.now = func() time.Time { return noon }
	t.Cleanup(func() { f.must(db.Close()) })
	return f
}

// another opens the same database a second time, as another process would.
func (f fixture) another() fixture {
	return newFixture(f.TB, newDB(f.db.dialect, f.db.file, quiet, f.db.connect))
}

func (f fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f fixture) same(what string, got, want any) {
	f.Helper()
	if g, w := toJSON(got), toJSON(want); g != w {
		f.Fatalf("%s:\n got %s\nwant %s", what, g, w)
	}
}

func (f fixture) write(entries ...history.Entry) {
	f.Helper()
	f.must(f.db.Write(f.Context(), &history.Batch{Entries: entries}))
}

func (f fixture) ids(q history.Query) (ids []string) {
	f.Helper()
	list, err := f.db.List(f.Context(), q)
	f.must(err)
	for _, s := range list {
		ids = append(ids, s.ID)
	}
	return ids
}

func (f fixture) total(q history.Query) (runs int64) {
	f.Helper()
	counts, err := f.db.Count(f.Context(), q, history.Grouping{})
	f.must(err)
	for _, c := range counts {
		runs += c.Runs
	}
	return runs
}

func (f fixture) run(key history.Key) *history.Run {
	f.Helper()
	run, err := f.db.Run(f.Context(), key)
	f.must(err)
	return run
}

func (f fixture) extent(q history.Query) history.Extent {
	f.Helper()
	x, err := f.db.Extent(f.Context(), q)
	f.must(err)
	return x
}

func (f fixture) sweepAfter(d time.Duration) {
	f.Helper()
	f.db.now = func() time.Time { return noon.Add(d) }
	f.must(f.db.Sweep(f.Context()))
}

func (f fixture) wantRows(want int, tables ...string) {
	f.Helper()
	for _, table := range tables {
		var n int
		f.must(f.db.pool.Load().QueryRow("SELECT count(*) FROM sidestep_" + table).Scan(&n))
		f.same("rows of "+table, n, want)
	}
}

// order returns the single entry of a completed run that starts i seconds after noon.
func order(i int) history.Entry {
	at := noon.Add(time.Duration(i) * time.Second)
	return history.Entry{
		Key: history.Key{Namespace: "shop", Flow: "order", Run: fmt.Sprintf("run-%09d", i)}, Activation: "a",
		ID: fmt.Sprint(i), Source: "/shop", Type: "order.placed", Kind: "Workflow", Definition: "d1", Version: "1.0.0",
		Labels: map[string]string{"customer": fmt.Sprint(i % 7)}, Keep: time.Hour,
		Accepted: at, Began: at, Ended: at.Add(time.Second), Status: history.Completed,
		Steps: []history.Step{{Kind: history.Call, Task: "charge", At: at, Took: time.Millisecond, Attempt: 1, Status: 200}},
	}
}

// orders returns the runs numbered [from, to), each with an input of the given size.
func orders(from, to, bytes int) (all []history.Entry) {
	for i := from; i < to; i++ {
		e := order(i)
		e.Input = &history.Data{Body: make([]byte, bytes)}
		all = append(all, e)
	}
	return all
}

// next returns the entry that follows e in the same run.
func next(e history.Entry, status history.Status) history.Entry {
	e.Activation, e.Seq, e.Status, e.Error = fmt.Sprint("s", e.Seq+1), e.Seq+1, status, nil
	e.Accepted, e.Labels, e.Input = time.Time{}, nil, nil
	e.Began, e.Ended = e.Ended.Add(time.Minute), e.Ended.Add(61*time.Second)
	return e
}
