package sidecar

import "time"

// Knative Serving has one queue for all steps of a pod. An event that leaves a full pod for a checkpoint comes back behind the whole
// backlog of the first step. That backlog then takes all places in the pod, and the other steps idle. So a chain stays in a full pod.

// fullPodGrace is how much later a checkpoint is due in a full pod. Together with DefaultMaxWait it must stay below the minute that
// dispatchers add to a chain's timeout.
const fullPodGrace = 30 * time.Second

// countIfFull records that a new chain has filled the pod, if there are now enough chains for all slots of Config.Concurrency.
func (s *Sidecar) countIfFull() {
	if s.limitedSlots > 0 && s.chains.Load() >= int64(max(2, s.limitedSlots)) {
		s.timesFull.Add(1)
	}
}

// staysInPod reports whether the pod has been full since the chain arrived.
func (c *chain) staysInPod() bool { return c.s.timesFull.Load() != c.timesFull }
