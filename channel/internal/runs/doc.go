// Package runs finds and cancels unfinished runs.
//
//	registry.go       the Registry, which other subsystems query, and the Canceller, which calls them
//	search.go         scans the logs for runs; storedrun.go works out why each record is waiting
//	cancel.go         cancels a run and stops its tasks
//	cancellations.go  shares cancellations between processes; flags.go covers payload store outages
//	migrations.go     shares which workflow runs must switch to another definition
//
// Load and WatchCancellations run in the goroutines of their callers.
package runs
