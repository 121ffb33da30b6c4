// Package limits enforces per-key rate and concurrency limits on calls. Each key of a limit has a queue:
//
//	call --Try--+-- under the limit, and none queued ----> Permit --> waits for its send time and a concurrency slot --> sent
//	            '-- else it waits in the queue ---Grant-----^
//
// A queue holds only references to calls. The waiting event or workflow run is stored in a log of its step (waits/limited.go). Loading it
// again takes time, so permits are granted slightly early. A run that has other calls in flight waits in memory instead (Holder).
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
