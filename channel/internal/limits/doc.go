// Package limits enforces per-key rate and concurrency limits on calls. Each key of a limit has a queue:
//
//	call --Try--+-- under the limit, and none queued ----> Permit --> waits for its send time and a concurrency slot --> sent
//	            '-- else it waits in the queue ---Grant-----^
//
// A queue holds only references. The waiting event or run is stored in its step's journal (waits/limited.go), or stays in memory
// if the run has other calls in flight (Holder). Permits are granted slightly early, to hide the time needed to load a run.
//
//	queue.go    identifies and encodes the queue that a call waits in
//	limiter.go  holds the limits, and updates them from the current table
//	keys.go     chooses the key to serve next
//	permit.go   tracks one call, from its grant to its answer
//	holder.go   lets calls wait in memory
//
// Calls are counted in memory, so one process must make all calls under a limit. Each limited step elects a leader for that, and on
// Kubernetes all steps that share a limit are assigned to one dispatcher (kube/watch/limits.go). Each limit has a timer, but no goroutine.
package limits
