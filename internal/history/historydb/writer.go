package historydb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"iter"
	"slices"
	"strings"
)

// writer is the connection that writes, with its prepared statements. It is not used after an error.
type writer struct {
	*dialect
	migrations []string
	conn       *sql.Conn
	prepared   map[string]*sql.Stmt
}

// writerCache sizes SQLite's cache (in KiB) to hold the inner index pages and the pages that one batch changes. It also keeps the
// journal of a multi-row statement in memory instead of in a temporary file.
const writerCache = "PRAGMA cache_size = -16384; PRAGMA temp_store = MEMORY"

func newWriter(ctx context.Context, db *DB, pool *sql.DB) (*writer, error) {
	conn, err := pool.Conn(ctx)
	if err != nil {
		return nil, err
	}
	w := &writer{dialect: db.dialect, migrations: db.migrations, conn: conn, prepared: make(map[string]*sql.Stmt)}
	if err = w.migrate(ctx); err == nil && db.file != "" {
		err = w.script(ctx, writerCache)
	}
	if err != nil {
		w.close()
		return nil, err
	}
	return w, nil
}

func (w *writer) close() {
	for _, s := range w.prepared { // open statements would keep the SQLite connection and its locks alive
		s.Close()
	}
	// Returning ErrBadConn is the only way to discard the connection, which would otherwise go back to the pool, possibly in
	// mid-transaction.
	_ = w.conn.Raw(func(any) error { return driver.ErrBadConn })
}

// script runs statements that have no parameters.
func (w *writer) script(ctx context.Context, statements ...string) error {
	for _, s := range statements {
		if s == "" {
			continue
		}
		if _, err := w.conn.ExecContext(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) prepare(ctx context.Context, statement string) (s *sql.Stmt, err error) {
	if s = w.prepared[statement]; s == nil {
		if s, err = w.conn.PrepareContext(ctx, w.bind(statement)); err == nil {
			w.prepared[statement] = s
		}
	}
	return s, err
}

// reader runs queries in a transaction.
type reader struct {
	*dialect
	query func(query string, args ...any) (*sql.Rows, error)
}

func (r *reader) each(query string, args []any, f func(*sql.Rows) error) error {
	rows, err := r.query(query, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := f(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

// one scans the single row of a query. If there is no row, it leaves the destinations unchanged.
func (r *reader) one(query string, args []any, into ...any) error {
	return r.each(query, args, func(rows *sql.Rows) error { return rows.Scan(into...) })
}

// eachIn is like each, for a query that ends in "IN ". It accepts any number of values.
func (r *reader) eachIn(query string, values []any, f func(*sql.Rows) error) error {
	const length = 32 // Pad each chunk of values to this length, so that one prepared statement serves all chunks.
	query += placeholders(length)
	for some := range slices.Chunk(values, length) {
		if err := r.each(query, append(some, make([]any, length-len(some))...), f); err != nil {
			return err
		}
	}
	return nil
}

// tx is a transaction that writes.
type tx struct {
	reader
	ctx     context.Context
	writer  *writer
	lastRun int64
	// counts and sizes are the changes to sidestep_counts and sidestep_flows, which are written last.
	counts map[group]int64
	sizes  map[flowName]int64
}

func (w *writer) transact(ctx context.Context, f func(*tx) error) error {
	t := &tx{ctx: ctx, writer: w, counts: make(map[group]int64), sizes: make(map[flowName]int64)}
	t.reader = reader{w.dialect, func(query string, args ...any) (*sql.Rows, error) {
		if !w.prepares {
			return w.conn.QueryContext(ctx, w.bind(query), args...)
		}
		s, err := w.prepare(ctx, query)
		if err != nil {
			return nil, err
		}
		return s.QueryContext(ctx, args...)
	}}
	if err := w.script(ctx, w.begin); err != nil {
		return err
	}
	var compatible int
	if err := t.one("SELECT compatible, last_run FROM sidestep_schema"+w.forUpdate, nil, &compatible, &t.lastRun); err != nil {
		return err
	}
	if err := w.understands(compatible); err != nil {
		return err
	}
	if err := f(t); err != nil {
		return err
	}
	if err := t.writeTotals(); err != nil {
		return err
	}
	return w.script(ctx, "COMMIT")
}

func (t *tx) exec(statement string, args ...any) error {
	if !t.prepares {
		_, err := t.writer.conn.ExecContext(t.ctx, t.bind(statement), args...)
		return err
	}
	s, err := t.writer.prepare(t.ctx, statement)
	if err == nil {
		_, err = s.ExecContext(t.ctx, args...)
	}
	return err
}

// bulk is the template of a multi-row SQL statement: head + item + between + item + ... + tail, with one item per row.
type bulk struct{ head, item, between, tail string }

func insert(table, columns, tail string) bulk {
	return bulk{"INSERT INTO " + table + " (" + columns + ") VALUES ", placeholders(strings.Count(columns, ",") + 1), ",", " " + tail}
}

// load is a multi-row SQL statement together with its parameter values, in row order.
type load struct {
	bulk
	values []any
}

func (l *load) add(values ...any) { l.values = append(l.values, values...) }

// statements splits l into SQL statements of up to limit rows. Each size must be prepared separately, so it uses only powers of four.
func (l *load) statements(limit int) iter.Seq2[string, []any] {
	return func(yield func(string, []any) bool) {
		width := strings.Count(l.item, "?")
		for rows, values := limit, l.values; len(values) > 0; rows /= 4 {
			statement := l.head + l.item + strings.Repeat(l.between+l.item, rows-1) + l.tail
			for n := rows * width; len(values) >= n; values = values[n:] {
				if !yield(statement, values[:n]) {
					return
				}
			}
		}
	}
}

// insertedRows is the number of rows per plain INSERT, in every dialect. Many rows are faster, as each index is opened only once.
const insertedRows = 64

// send executes the SQL statements of the loads, in order.
func (t *tx) send(loads ...load) error {
	for _, l := range loads {
		rows := t.rows
		if rest, inserts := strings.CutPrefix(l.head, "INSERT"); inserts && !strings.Contains(l.tail, "UPDATE") {
			l.head, rows = t.insert+rest, insertedRows
		}
		for statement, args := range l.statements(rows) {
			if err := t.exec(statement, args...); err != nil {
				return err
			}
		}
	}
	return nil
}
