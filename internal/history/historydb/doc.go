// Package historydb is the history.Store on SQL: one schema and one set of queries for SQLite and PostgreSQL. It links no
// driver; those are in with/sqlite and with/postgres. docs/history-database.md describes the tables.
//
//	db.go       opening, and a damaged file          dialect.go  all that differs between the two
//	schema.go   tables and migrations                row.go      a run as a row
//	writer.go   transactions                         write.go    entries into rows
//	query.go    lists and counts                     run.go      one run, and the extent
//	plan.go     which index answers a query          sweep.go    keep, and forgetting
//	trim.go     the cap
//
// Writers take turns, also those of several processes: each transaction begins by locking the one row of sidestep_schema.
// So a run's summary is computed in Go, by history.Summary.Add, and no two transactions can deadlock.
package historydb
