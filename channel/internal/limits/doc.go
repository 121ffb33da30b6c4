// Package limits decides when a call with a limit by key is made. Each key of a limit has a queue:
//
//	call --Try--+-- the key has room, and nobody waits --> Permit --> its exact turn, a slot at the server --> sent
//	            '-- else it waits in the queue ---Grant-----^
//
// A queue only has references. The waiting event or run is in the journal of its step (waits/limited.go), or its run is in memory for
// the sake of other calls (Holder). Permits are given a moment ahead, so that the time to read a run does not lower the rate.
//
//	queue.go    what a call waits for, and how that is stored
//	limiter.go  the limits, with their numbers from the current table
//	keys.go     which key is served next
//	permit.go   one call, from its grant to its answer
//	holder.go   waiting in memory
//
// All is counted in one process: only the leader of a step's journal makes its limited calls, and a cluster gives the steps that
// share a limit to one dispatcher (kube/watch/limits.go). The package has a timer for each limit, and no goroutine.
package limits
