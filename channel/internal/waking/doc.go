// Package waking starts the steps that have scaled to zero, shortly before an event reaches them. It also measures how long calls
// still wait for a pod.
//
//	table, workflows --> graph.go: what follows what
//	                        |
//	a call begins, or --> forecast.go: which sleepers will the event call, and when? --> waker.go: wake them now, or set a timer
//	an event is delayed     ^
//	a call ends ---------> sleeper.go: times to start, and cold starts <-- the pods of Knative Services (SetScales)
//
// The graph holds only flows in which some step can scale to zero. Each process learns durations and likely branches from its own calls,
// and stores nothing. Until it has learned them, it assumes that steps take no time and that every branch is taken.
//
// Each wake-up runs in a goroutine, which Stop waits for.
package waking
