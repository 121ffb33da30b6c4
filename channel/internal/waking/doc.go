// Package waking starts the steps that have scaled to zero, shortly before an event reaches them. It also measures how long calls
// still wait for a pod.
//
//	table, workflows --> graph.go: what follows what
//	                        |
//	a call begins, or --> forecast.go: which sleepers will the event call, and when? --> waker.go: wake them now, or set a timer
//	an event is delayed     ^
//	a call ends ---------> sleeper.go: times to start, and cold starts <-- the pods of Knative Services (SetScales)
//
// Flows without a step that can sleep are not in the graph. Nothing is stored: each process learns from its own calls. At first
// it assumes that steps take no time and that every branch is taken. Each wake-up has a goroutine, which Stop waits for.
package waking
