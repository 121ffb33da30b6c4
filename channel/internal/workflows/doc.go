// Package workflows runs a workflow as a kind of step. The language and its interpreter are in internal/workflow.
//
//	runtime.go     the Runtime, its dependencies, and the caches that all runs share (cache.go)
//	activation.go  executes a run until it ends or is stored; shortsleep.go: short sleeps in memory
//	calls.go       performs effects (calls and emits); http.go: plain HTTP; logins.go: secrets and tokens
//	commit.go      writes results to the call log (calllogs.go) before acting on them; recovery.go: replay after a crash
//	attempts.go    which calls are retried, and when
//	limits.go      calls throttled by a rate or concurrency limit
//	answers.go     calls with late answers
//	files.go       data that a run passes on by reference, using package runfiles
//	waits.go       parks a run in its mailbox and wakes it; events.go: matches events against its filters
//	intake.go      takes in answers and events while calls are in flight
//	compute.go     CPU work, scheduled in turns by cpuqueue.go; crashwatch.go: detects runs that crash the process
//	memory.go      memory accounting; breadth.go: limits runs that start each other
//	history.go     records a run's history; labels.go: the labels of a run that has not started
//	schedule.go    starts scheduled runs; dryrun.go: simulates calls for "sidestep test"
//	newest.go      inspects a stored run or updates its definition; overdue.go: events that a dead-lettered run missed
//	redrive.go     what a dead letter says of its fault, and which old failures a redriven run ignores
//	migrate.go     decides which waiting runs get the newest definition; migration.go: applies that decision to a run
//
// A call gets its own goroutine only if the run must also wait for something else. The activation waits for these goroutines.
package workflows
