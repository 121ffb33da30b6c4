// Package budget bounds the bytes of events in memory, for a whole process,
// and shares them fairly among namespaces.
//
//	TryAcquire, Acquire --> [ used <= total ] --> Release
//	                 |                               |
//	                 v                               v
//	    namespace a: w1 w2 w3   \   granted in turn, one namespace
//	    namespace b: w4         /   after the other, in order within each
//
// Package ingress reserves memory before it reads a client's request, and the engine before it takes a record from a log. A step's
// answer is already in memory, so Force counts it without waiting. A task that collects the results of parallel branches already holds
// memory, so it asks for more with Grow. Workflow runs have separate memory limits; see channel/internal/engine.
//
// A request body that is still arriving is accounted for as an Upload, which has stricter limits.
//
// There are no goroutines: a Release grants the freed bytes to the waiters.
package budget
