// Package runs finds and cancels unfinished runs.
//
//	registry.go       the Registry, which other subsystems query, and the Canceller, which calls them
//	search.go         reads the logs; storedrun.go tells why a record waits
//	cancel.go         cancels a run, and stops its tasks
//	cancellations.go  remembers that, in all processes; flags.go: while the payload store is away
//	migrations.go     remembers likewise which runs are to get another definition
//
// Load and WatchCancellations run in the goroutines of their callers.
package runs
