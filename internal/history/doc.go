// Package history defines what is recorded about runs and how to query it. It also turns failed attempts into readable reasons
// (reason.go). It depends only on the standard library.
//
//	dispatcher --Entry--> write queue --Batch--> Store --Run, Summary, Count--> "sidestep why", "sidestep runs", the web UI
//
// A dispatcher writes one Entry per activation, which is a run's stretch of work between two waits. Entries may arrive twice and
// in any order, so Summary.Add gives the same result for every order.
package history
