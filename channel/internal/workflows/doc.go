// Package workflows runs a workflow as a kind of step. The language and its interpreter are internal/workflow.
//
//	runtime.go     what the Runtime needs, and what all runs share (cache.go)
//	activation.go  a run, from when it is read until it ends or is stored; shortsleep.go: its short waits
//	calls.go       its effects; http.go for plain HTTP, logins.go for secrets and tokens
//	commit.go      its results are stored before it acts on them, in calllogs.go; recovery.go: how it goes on after a crash
//	attempts.go    which calls are made again, and when
//	limits.go      calls that wait for a limit
//	answers.go     calls whose answers come late
//	files.go       data that it passes on unread, with package runfiles
//	waits.go       how a run goes to its mailbox, and wakes; events.go: which events are for it
//	compute.go     its computing, in turns from cpuqueue.go; crashwatch.go: a run that ends the process
//	memory.go      its memory; breadth.go: a bound on runs that start each other
//	history.go     what is recorded of it
//	schedule.go    a run that the clock starts
//	newest.go      a stored run that an operator inspects or gives a corrected definition; overdue.go: the events that a dead run has missed
//	migrate.go     which waiting runs get the newest definition; migration.go: how each then takes it
//
// A call has a goroutine of its own while the run has something else to wait for. Its activation awaits it.
package workflows
