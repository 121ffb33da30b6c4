// Package historydb is the history.Store on SQL: one schema and one set of queries for SQLite and PostgreSQL. It links no
// driver; those are in with/sqlite and with/postgres. docs/administration/storage.md describes the tables.
//
//	db.go       opens the database, and handles a damaged file
//	dialect.go  the differences between SQLite and PostgreSQL
//	schema.go   tables and migrations
//	row.go      converts between a run and its table row
//	writer.go   transactions
//	write.go    stores new history entries
//	query.go    lists and counts runs
//	run.go      reads one run, and reports how far back history reaches
//	plan.go     picks the index for a query
//	sweep.go    deletes expired runs, and erases runs on request
//	trim.go     keeps the database under its size cap
//	wal.go      removes the data of erased runs from SQLite's files
//	pod*.go     the server and client through which a cluster's dispatchers share one SQLite database
//
// Writes are serialised, even across processes: each transaction first locks the single row of sidestep_schema. This lets Go code
// compute a run's summary (history.Summary.Add), and rules out deadlocks.
package historydb
