// Package balance chooses the replica that gets a call or a chain of steps. The choice depends on the calls in flight and the
// load reports in sidecars' answers.
//
//	chain --> Set.Pick, by policy, zone and weight --> Choice.Replica --> the caller sends its request to that pod
//	              ^                                                                        |
//	              '------------------------ Choice.Done(Outcome) <-------------------------'
//	                                        records each step's calls in flight, queue length and service time
//	                                        updates the estimates of network latency and bandwidth
//	                                        ejects a pod for a while if it keeps failing
//	                                        skips a pod for a moment if it is busy (503)
//
// A [Balancer] tracks all pods that this process uses. A [Set] is a group of pods that host the same steps. A pod's load
// statistics are shared by its sets, but failures are counted per set, because one broken step says nothing about the others.
//
// When a busy pod returns an event in the middle of a chain, [Set.HandOff] picks the pod that is likely to run it soonest.
// [Set.SpillAfter] uses the same estimates to decide how long an event may wait before it is returned.
//
// There is no goroutine in this package, and no I/O.
//
// # Decisions
//
// An event leaves a busy pod only if that is clearly faster than waiting, because moving large payloads takes bandwidth from others, and
// waits are only estimates. The saving must exceed the duration of the hand-off, or that of four payload transfers if that is less. In
// simulations at 30 to 90 % load, these alternatives were no better: always staying, always leaving, and choosing a pod before each step.
// Leaving only if another pod has a free slot works badly when all chains start in one pod.
package balance
