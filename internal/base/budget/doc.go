// Package budget bounds the bytes of events in memory, for a whole process,
// and shares them fairly among namespaces.
//
//	TryAcquire, Acquire --> [ used <= total ] --> Release
//	                 | waits if memory is short      | grants the freed bytes
//	                 v                               v
//	    queue of namespace a: waiters 1, 2, 3   \   the namespaces take turns;
//	    queue of namespace b: waiter 4          /   each queue is first in, first out
//
// Package ingress reserves memory before it reads a client's request, and the engine before it takes a record from a log. A step's
// answer is already in memory, so Force counts it without waiting. A task that collects the results of parallel branches already holds
// memory, so it asks for more with Grow. Workflow runs have separate memory limits; see channel/internal/engine.
//
// A request body that is still arriving is accounted for as an Upload, which has stricter limits.
//
// There are no goroutines: a Release grants the freed bytes to the waiters.
package budget
