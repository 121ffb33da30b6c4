package historydb

import (
	"database/sql"
	"strconv"
	"strings"
)

// dialect holds the differences between SQLite and PostgreSQL.
type dialect struct {
	// types expands the {...} placeholders in the schema. For example, "{, n}" adds column n to a PostgreSQL index. SQLite's indexes
	// include n anyway.
	types *strings.Replacer
	// The statements that start a write transaction, and that block other schema migrations until it ends.
	begin, lockSchema string
	// setPath, if not empty, is a statement that selects the schema for the current transaction.
	setPath string
	// prepares is set if the writer keeps prepared statements. It is false for PostgreSQL, where a pooler such as PgBouncer may
	// give each transaction a different session.
	prepares bool
	// forUpdate makes a query lock its rows.
	forUpdate string
	// snapshot lets several queries see the same state.
	snapshot sql.IsolationLevel
	// rows limits the rows in one SQL statement, and must be a power of four. It is 1 for SQLite, which has no network round trips to
	// save.
	rows int
	// insert begins an INSERT statement. SQLite gets "OR FAIL", which saves the cost of being able to undo a single statement. We roll
	// back the whole transaction on any error anyway.
	insert string
	// numbered is set if parameters are written $1, $2 and so on.
	numbered bool
	// hints is set if queries must name their index, because the planner has no statistics.
	hints bool
}

var (
	sqlite = &dialect{
		types: strings.NewReplacer("{rowid}", "INTEGER", "{clustered}", "WITHOUT ROWID", "{, n}", ""),
		begin: "BEGIN IMMEDIATE", insert: "INSERT OR FAIL", rows: 1, hints: true, prepares: true,
	}
	postgres = &dialect{
		types: strings.NewReplacer("{rowid}", "BIGINT", "{clustered}", "", "{, n}", ", n"),
		// The timeout keeps a frozen process from holding the write lock.
		begin:      "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '20s'; SET LOCAL jit = off",
		lockSchema: "SELECT pg_advisory_xact_lock(hashtext('sidestep_schema'))",
		snapshot:   sql.LevelRepeatableRead, insert: "INSERT", rows: 64, numbered: true, forUpdate: " FOR UPDATE",
	}
)

// bind rewrites a statement's ? placeholders into the dialect's syntax.
func (d *dialect) bind(statement string) string {
	if !d.numbered {
		return statement
	}
	var b strings.Builder
	for i, part := range strings.Split(statement, "?") {
		if i > 0 {
			b.WriteString("$" + strconv.Itoa(i))
		}
		b.WriteString(part)
	}
	return b.String()
}

// runsBy returns the FROM clause for sidestep_runs with the alias r, plus an index hint if the dialect uses hints.
func (d *dialect) runsBy(index string) string {
	if d.hints && index != byNumber {
		return "sidestep_runs r INDEXED BY sidestep_runs_" + index
	}
	return "sidestep_runs r"
}

// unindexed wraps a column in an expression, so that the planner cannot use an index on it. Without this, PostgreSQL may scan all
// of a new flow's runs to find one, because it assumes that a flow missing from its statistics is small.
func unindexed(column string) string { return "(" + column + " || '')" }

// placeholders returns a parenthesised list of n parameters, such as "(?,?,?)".
func placeholders(n int) string { return "(?" + strings.Repeat(",?", n-1) + ")" }
