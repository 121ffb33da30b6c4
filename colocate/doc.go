// Package colocate runs the steps of a chain that share a pod in one exchange with the
// sidecar of that pod. It implements the engine's channel.Pods. Why it works in this way is
// in docs/design/kubernetes.md.
//
//	Map (documents, EndpointSlices)            channel.Chain
//	        |                                        | Run
//	        v  handshakes                            v
//	pods that can be used ----------> plan: the longest run of steps that
//	                                  pods hold, and a balance.Set of these
//	                                                 |
//	                                   slip, signed  |  Pick / HandOff
//	                                                 v
//	                         POST --------------> sidecar --> step --> step
//	                              <-------------- outcome, event, load
//	                                                 |
//	 channel.PodResult: completed | spilled at k | lost | not run (go plain)
//
// The [Map], an input, says which steps share a pod. A pod is used once its sidecar has identified
// itself, and until there is reason to doubt that. Otherwise the engine delivers to the steps' own
// addresses. One step by itself does not go through a sidecar, which would be one message more for
// nothing, unless a busy pod gave its event back.
//
// # Goroutines
//
// One for each pod while its handshake is under way or due again; none for a
// pod that is in use. Close ends and awaits them. One for each long chain behind a mesh's proxy, which Run awaits.
//
// # Decisions
//
//   - Only an answer with the sidecar's header counts. A proxy's 200 or a mesh's 503 is lost, and the pod is left
//     alone until it answers a handshake again.
//   - A step that ended during its call gets the event once more. The next failure counts, so an event that crashes
//     its step does not go through all pods.
//   - Steps that must not run twice never run in a pod: if the pod does not answer, nobody knows which steps ran.
//   - A slip has each step's token, and 24 KiB at most: tokens of 1 KiB end a chain after about 15 steps.
//   - A dead letter may need the event that entered the last step. The sidecar returns it up to 64 KiB; for a larger
//     one the chain ends before that step. Between steps an event may be no larger than a spill could store.
//   - A Knative Service gets chains at its address, as Serving scales by the requests there. Its handshake waits for
//     the first chain, since it would wake a Service at zero. Its steps are named in an annotation that Serving
//     copies, so no right to read revisions is needed. queue-proxy passes on only the first sign of life, so a chain
//     there has a deadline instead.
//   - The dispatcher's zone comes from an EndpointSlice, which needs no right to read nodes.
package colocate
