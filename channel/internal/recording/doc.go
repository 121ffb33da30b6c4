// Package recording writes down what happens to runs: for history, and for the sinks of lifecycle events.
//
//	task --Notes--> Page --Entry--> side log of the flow --Batch--> history.Store
//	                  '--lifecycle event--> another side log --> the workflow's sink
//
//	recorder.go   what the Recorder needs, and its background work
//	flows.go      which flows are recorded, and how their runs and branches are named
//	notes.go      follows a task from leg to leg, and decides how its runs stand at its end
//	page.go       one activation of one run; data.go: its data and errors; replay.go: a workflow's activation after a crash
//	arrivals.go   runs that are accepted, and have no activation yet
//	operators.go  runs that are cancelled, redriven, dropped or have expired; removed.go: those of a flow that is gone
//	vanished.go   runs whose end nothing has recorded
//	outbox.go     a side log that the Recorder fills and empties, and its limit
//	backlog.go    entries on their way into that log; codec.go: their stored form; feed.go: their way out of it
//	lifecycle.go  lifecycle events
//
// docs/design/recording.md has the decisions.
//
// # Goroutines
//
// Each outbox has one that reads it, and one while something is being written to it. Three more look after arrivals, sizes,
// gaps and vanished runs, once a flow is recorded. Stop awaits all.
package recording
