// Package recording records what happens to runs, both in the run history and as lifecycle events.
//
//	a task reports its work --> a Page collects it --+-- history entry ----> the flow's side log --> history.Store, in batches
//	                                                 '-- lifecycle event --> a separate side log --> the workflow's sink
//
//	recorder.go   the Recorder, its dependencies and its background work
//	flows.go      which flows are recorded, and how their runs and branches are named
//	notes.go      follows a task from leg to leg, and sets the status of its runs when it ends
//	page.go       a run's work between two waits; data.go: its data and errors; replay.go: work that is replayed after a crash
//	arrivals.go   runs that are accepted but have not started yet; labels.go: their labels
//	operators.go  cancelled, redriven, dropped and expired runs; removed.go: runs of a removed flow
//	vanished.go   runs whose end was never recorded
//	outbox.go     a size-limited side log that the Recorder writes and consumes
//	backlog.go    writes entries to an outbox; codec.go: their encoding; feed.go: copies them to the database
//	lifecycle.go  lifecycle events
//
// See docs/design/recording.md for the rationale.
//
// # Goroutines
//
// Each outbox has a reader goroutine, and a writer goroutine while writes are pending. Once any flow is recorded, three more goroutines do
// periodic work: they record newly accepted runs, measure the outboxes, note when history was lost, and find runs whose end was not
// recorded. Each run that is slow to start gets a goroutine that computes its labels. Stop waits for all of them.
package recording
