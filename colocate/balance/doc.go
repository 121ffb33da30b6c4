// Package balance chooses the replica that gets a call or a chain of steps. The choice depends on the calls in flight and the
// load reports in sidecars' answers.
//
//	            Pick(key)        Choice.Replica()
//	chain ----> [ Set ] -------> a pod ----------> exchange
//	              |  ^                                |
//	   policy, zone  |   Done(Outcome: result, Report, bytes)
//	   weights       '---------------------------------'
//	                      in flight, queue and service time of each step (Report)
//	                      network latency and bandwidth             (link)
//	                      failures: ejected for a while             (outlier)
//	                      busy (503): skipped for a moment          (saturated)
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
// waits are only estimates. [Set.SpillAfter] describes the safety margin. In simulations at 30 to 90 % load, these alternatives were no
// better: always staying, always leaving, and choosing a pod before each step. Leaving only if another pod has a free slot works badly when
// all chains start in one pod.
package balance
