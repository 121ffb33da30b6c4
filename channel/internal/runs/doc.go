// Package runs finds and cancels unfinished runs.
//
//	search.go         reads the logs; storedrun.go tells why a record waits
//	cancel.go         cancels a run, and stops its tasks
//	cancellations.go  remembers that, in all processes; flags.go: while the payload store is away
//	migrations.go     remembers likewise which runs are to get another definition
//
// One goroutine reads the cancellations at the start. WatchCancellations runs in its caller's.
package runs
