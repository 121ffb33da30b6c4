// Package colocate runs the steps of a chain that share a pod with a single request to that pod's sidecar. It implements the
// engine's channel.Pods. docs/design/pods.md explains the design.
//
//	Map: which steps share a pod               channel.Chain
//	        |                                        | Run
//	        v  handshakes                            v
//	usable pods --------------------> plan: the longest series of steps that share
//	                                  a pod, and a balance.Set of the pods that host it
//	                                                 |
//	                                                 |  choose a pod (Pick or HandOff)
//	                                                 v
//	POST: event, signed list of steps ----------> sidecar --> step --> step
//	answer: outcome, event, load report <------------'
//	   |
//	   v
//	channel.PodResult: completed | stopped at step k | lost | not run (call the steps directly)
//
// The caller supplies a [Map] that says which steps share a pod. A pod becomes usable after a successful handshake with its sidecar, and
// stays so until a request to it fails. Without a usable pod, the engine calls the steps at their own addresses.
//
// A single step is normally called directly too, because a sidecar would only add a request. It goes through a sidecar only to continue a
// chain that another pod could not finish, or to avoid starting a Service that is scaled to zero (see [Pod.StandIn]).
//
// # Goroutines
//
// Each pod has a goroutine while its handshake is in progress or awaits a retry. Close stops these and waits for them. Each long
// chain behind a mesh proxy also has a goroutine, which Run waits for.
//
// # Decisions
//
//   - Only an answer with the sidecar's outcome header is trusted. After a proxy's 200 or a mesh's 503 the chain counts as lost,
//     and the pod is not used until it answers another handshake.
//   - If a step exits during a call, the event is retried in another pod, and no delivery attempt is counted. This happens only once, so
//     that an event that crashes its step does not crash it in every pod.
//   - Steps that must not run twice never run in a sidecar's chain: if the pod does not answer, nobody knows which steps ran.
//   - The routing slip (the signed list of steps to run) is limited to 24 KiB. With a 1 KiB token per step, about 15 steps fit.
//   - A dead letter may need the last step's input. The sidecar returns inputs of up to 64 KiB, and otherwise ends the chain
//     before that step. Between steps, an event must stay small enough to be stored if the chain stops there.
//   - Chains for a Knative Service go to the Service's address, because Serving scales on the requests there. A handshake would wake a
//     Service that is scaled to zero, so it is put off until the first chain. The steps are listed in an annotation that Serving copies, so
//     no permission to read revisions is needed. queue-proxy forwards only the first heartbeat (102 Processing), so these chains rely on a
//     deadline instead of heartbeats.
//   - The dispatcher reads its zone from an EndpointSlice, so it needs no permission to read nodes.
package colocate
