// Package historydb is the history.Store on SQL: one schema and one set of queries for SQLite and PostgreSQL. It links no
// driver; those are in with/sqlite and with/postgres. docs/design/history-database.md describes the tables.
//
//	db.go       opening, and a damaged file          dialect.go  all that differs between the two
//	schema.go   tables and migrations                row.go      a run as a row
//	writer.go   transactions                         write.go    entries into rows
//	query.go    lists and counts                     run.go      one run, and the extent
//	plan.go     which index answers a query          sweep.go    retention, and erasing runs
//	trim.go     the size cap                         wal.go      erasing runs from SQLite's files
//	pod*.go     the server and client through which a cluster's dispatchers share one SQLite database
//
// Writes are serialised, even across processes: each transaction first locks the single row of sidestep_schema. This lets Go code
// compute a run's summary (history.Summary.Add), and rules out deadlocks.
package historydb
