package historydb

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/sidestep-dev/sidestep/internal/history"
)

// For a long run, the method Run returns only the start and the end. These constants limit the entries and bytes in each part.
const (
	activationsAtEachEnd = 2500
	bytesAtEachEnd       = 8 << 20
)

// Run implements history.Store.
func (db *DB) Run(ctx context.Context, key history.Key) (*history.Run, error) {
	return db.runWith(ctx, key, func(r *reader, run *row) ([]any, error) { return r.activationsAtBothEnds(run, db.activationsAtEachEnd) })
}

// RunPage implements history.Store.
func (db *DB) RunPage(ctx context.Context, key history.Key, skip int) (*history.Run, error) {
	return db.runWith(ctx, key, func(r *reader, run *row) ([]any, error) {
		return r.activationsAtEnd(run, "ASC", db.activationsAtEachEnd, skip)
	})
}

// runWith loads a run's summary and some of its entries. The callback returns the names of the entries to load.
func (db *DB) runWith(ctx context.Context, key history.Key, choose func(*reader, *row) ([]any, error)) (run *history.Run, err error) {
	if db.Unused() {
		return nil, history.ErrNotFound
	}
	err = db.view(ctx, func(r *reader) error {
		found, err := r.find(key)
		if err != nil {
			return err
		}
		found.Progress = history.Progress{}
		run = &history.Run{Summary: found.Summary}
		names, err := choose(r, found)
		if err != nil {
			return err
		}
		if run.Entries, err = r.entries(found, names); err != nil {
			return err
		}
		run.NumberAttempts()
		run.Omitted = int(found.activations) - len(run.Entries)
		return r.addDefinitions(run)
	})
	if err != nil {
		return nil, err
	}
	return run, nil
}

func (r *reader) activationsAtBothEnds(run *row, atEachEnd int64) ([]any, error) {
	first, err := r.activationsAtEnd(run, "ASC", atEachEnd, 0)
	if err != nil {
		return nil, err
	}
	last, err := r.activationsAtEnd(run, "DESC", min(atEachEnd, run.activations-int64(len(first))), 0)
	if err != nil {
		return nil, err
	}
	slices.Reverse(last)
	return append(first, last...), nil
}

func (r *reader) entries(run *row, names []any) ([]history.Entry, error) {
	entries := make([]history.Entry, len(names))
	places := make(map[any]*history.Entry, len(names))
	for i, name := range names {
		places[name] = &entries[i]
	}
	return entries, r.eachIn(fmt.Sprintf("SELECT stint, entry FROM sidestep_stints WHERE n = %d AND stint IN ", run.n), names, func(rows *sql.Rows) error {
		var name string
		var text []byte
		if err := rows.Scan(&name, &text); err != nil {
			return err
		}
		e := places[name]
		e.Key, e.Activation, e.ID, e.Source, e.Type, e.Kind = run.Key, name, run.ID, run.Source, run.Type, run.Kind
		return fromJSON(text, e)
	})
}

// activationsAtEnd returns the names of a run's first history entries if direction is "ASC", or of its last entries if it is "DESC". It
// does not select the entries' contents, because the database would then have to sort all that data.
func (r *reader) activationsAtEnd(run *row, direction string, limit int64, skip int) (names []any, err error) {
	var sum int64
	query := fmt.Sprintf("SELECT stint, octet_length(entry) FROM sidestep_stints WHERE n = ? ORDER BY began %[1]s, seq %[1]s, stint %[1]s LIMIT ? OFFSET ?", direction)
	err = r.each(query, []any{run.n, limit, skip}, func(rows *sql.Rows) error {
		var name string
		var size int64
		err := rows.Scan(&name, &size)
		if sum < bytesAtEachEnd {
			names, sum = append(names, name), sum+size
		}
		return err
	})
	return names, err
}

func (r *reader) addDefinitions(run *history.Run) error {
	digests := make([]string, len(run.Entries), len(run.Entries)+1)
	for i := range run.Entries {
		digests[i] = run.Entries[i].Definition
	}
	s := &selection{from: "sidestep_definitions"}
	s.and("namespace = ? AND flow = ?", run.Namespace, run.Flow)
	oneOf(s, "definition", slices.Compact(append(digests, run.Definition))...)
	return r.each("SELECT definition, text FROM "+s.String(), s.args, func(rows *sql.Rows) error {
		var digest, text string
		err := rows.Scan(&digest, &text)
		if run.Definitions == nil {
			run.Definitions = make(map[string]string)
		}
		run.Definitions[digest] = text
		return err
	})
}

// Extent implements history.Store.
func (db *DB) Extent(ctx context.Context, q history.Query) (x history.Extent, err error) {
	if db.Unused() {
		return history.Extent{MaxBytes: db.maxBytes.Load()}, nil
	}
	err = db.view(ctx, func(r *reader) error {
		var oldest, trimmed sql.NullInt64
		s := ofFlows("sidestep_flows r", &q)
		err := r.one(`SELECT min((SELECT min(o.started) FROM sidestep_runs o WHERE o.namespace = r.namespace AND o.flow = r.flow)),
			max(r.trimmed) FROM `+s.String(), s.args, &oldest, &trimmed)
		if err != nil {
			return err
		}
		if oldest.Valid {
			x.Oldest = timeOf(oldest.Int64)
		}
		if trimmed.Valid {
			x.Trimmed = timeOf(trimmed.Int64)
		}
		if x.Gaps, err = r.gaps(&q); err != nil {
			return err
		}
		x.Damaged, x.ErasedInFiles = db.hasDamagedFile(), db.wal.hasErased.Load()
		x.Bytes, x.MaxBytes, err = db.size(r)
		return err
	})
	return x, err
}

func (r *reader) gaps(q *history.Query) (gaps []history.Gap, err error) {
	s := &selection{from: "sidestep_gaps"}
	if len(q.Namespaces) > 0 {
		oneOf(s, "namespace", append([]string{""}, q.Namespaces...)...)
	}
	if q.Flow != "" {
		oneOf(s, "flow", "", q.Flow)
	}
	err = r.each("SELECT namespace, flow, began, ended, entries, reason FROM "+s.String()+" ORDER BY began DESC LIMIT 100", s.args, func(rows *sql.Rows) error {
		var g history.Gap
		var from, until int64
		err := rows.Scan(&g.Namespace, &g.Flow, &from, &until, &g.Entries, &g.Reason)
		g.From, g.Until = timeOf(from), timeOf(until)
		gaps = append(gaps, g)
		return err
	})
	return gaps, err
}
