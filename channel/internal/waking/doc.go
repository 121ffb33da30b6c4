// Package waking starts the steps that have scaled to zero, shortly before an event reaches them. It also measures how long calls
// still wait for a pod.
//
//	graph.go     works out from the table and the workflows which call can follow which
//	sleeper.go   measures each server's startup time and cold starts, from finished calls and from Knative's pod counts (SetScales)
//	forecast.go  uses both when a call begins or an event is delayed, to predict which servers the event will call, and when
//	waker.go     wakes those servers now, or sets a timer to do so
//
// The graph holds only flows in which some step can scale to zero. Each process learns durations and likely branches from its own calls,
// and stores nothing. Until it has learned them, it assumes that steps take no time and that every branch is taken.
//
// Each wake-up runs in a goroutine, which Stop waits for.
package waking
