package historydb

import (
	"database/sql"
	"strconv"
	"strings"
)

// dialect is all that differs between the databases.
type dialect struct {
	// types fills in the schema. Each of SQLite's indexes ends in n by itself.
	types *strings.Replacer
	// begin starts a transaction that writes, and lockSchema keeps others from migrating during it.
	begin, lockSchema string
	// forUpdate makes a query lock its rows.
	forUpdate string
	// snapshot lets several queries see the same state.
	snapshot sql.IsolationLevel
	// rows is how many rows a statement takes at most, a power of four. Many save round trips, which SQLite does not have.
	rows int
	// insert begins a plain insert. SQLite need not prepare to undo half of one, as any error ends the transaction.
	insert string
	// numbered: parameters are $1, $2 and so on.
	numbered bool
	// hints: queries name their index, as the planner has no statistics.
	hints bool
}

var (
	sqlite = &dialect{
		types: strings.NewReplacer("{rowid}", "INTEGER", "{clustered}", "WITHOUT ROWID", "{, n}", ""),
		begin: "BEGIN IMMEDIATE", insert: "INSERT OR FAIL", rows: 1, hints: true,
	}
	postgres = &dialect{
		types: strings.NewReplacer("{rowid}", "BIGINT", "{clustered}", "", "{, n}", ", n"),
		// A process that freezes in its turn must not stop the others. And no plan is kept: one that was made for
		// an empty table would go on reading all of it.
		begin: "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '20s'; " +
			"SET LOCAL plan_cache_mode = force_custom_plan; SET LOCAL jit = off",
		lockSchema: "SELECT pg_advisory_xact_lock(hashtext('sidestep_schema'))",
		snapshot:   sql.LevelRepeatableRead, insert: "INSERT", rows: 64, numbered: true, forUpdate: " FOR UPDATE",
	}
)

// bind rewrites the question marks of a statement.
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

// runsBy returns the table of runs as r, to be read by an index.
func (d *dialect) runsBy(index string) string {
	if d.hints && index != byNumber {
		return "sidestep_runs r INDEXED BY sidestep_runs_" + index
	}
	return "sidestep_runs r"
}

// unindexed returns a column such that no index is chosen for it. PostgreSQL takes a flow that is newer than its statistics
// for a small one, and would read all of its runs to find one.
func unindexed(column string) string { return "(" + column + " || '')" }

// marks returns a list of n parameters in parentheses.
func marks(n int) string { return "(?" + strings.Repeat(",?", n-1) + ")" }
