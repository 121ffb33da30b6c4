// Package budget bounds the bytes of events in memory, for a whole process,
// and shares them fairly among namespaces.
//
//	TryAcquire, Acquire --> [ used <= total ] --> Release
//	                 |                               |
//	                 v                               v
//	    namespace a: w1 w2 w3   \   granted in turn, one namespace
//	    namespace b: w4         /   after the other, in order within each
//
// Package ingress acquires budget before it reads a client's request. The engine does so before it takes a record from a log. A
// step's answer is already in memory, so it is added with Force. The results of parallel branches are added with Grow, because
// the task that joins them already holds budget. Workflow runs have separate shares; see channel/internal/engine.
//
// A request body that is still arriving is accounted for as an Upload, which has stricter limits.
//
// There are no goroutines: a Release grants the freed bytes to the waiters.
package budget
