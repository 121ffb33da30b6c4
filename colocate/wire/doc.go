// Package wire is the protocol between the dispatcher and the sidecar of a pod, which runs several
// steps in one exchange. It has only the formats that both must agree on, and neither side's logic.
//
//	dispatcher                                                  sidecar
//
//	GET  /.sidestep/handshake  ------------------------------->
//	     <----------------------- 200 Handshake: pod ID, protocol versions, ports, features
//
//	POST /   event (ce-*, body)
//	         sidestep-slip:   Slip, signed  ---> Verifier ---> the steps to run
//	         sidestep-limits: Limits, not signed: they can only restrict the slip
//	         sidestep-keys:   Keys, for each step's Idempotency-Key
//	     <----------------------- 102 as a periodic heartbeat, while the steps run
//	     <----------------------- 200 sidestep-outcome: completed; ...
//	                                  the final event, or none
//	     <----------------------- 200 sidestep-outcome: spilled; step=k; ...
//	                                  stopped early; returns the input of step k,
//	                                  unless that is the request's event
//	     <----------------------- 503 sidestep-outcome: busy
//	                                  nothing was done; try another pod
//
// An answer without an Outcome does not come from a sidecar, regardless of its status: the pod was
// not reached. An answer that is cut short comes from a sidecar that died.
//
// Events are sent as CloudEvents in binary mode, or in structured mode if required (see event.StructuredOnly). If
// Outcome.Entering is not zero, the body begins with that many bytes of a second event: see [AppendEvent].
//
// # Versions
//
// Each header begins with the protocol version. A sidecar answers in the slip's version. Dispatchers support Version and the
// previous one, and learn from the Handshake which to use. Unknown fields in an Outcome or in Limits are ignored. Unknown fields
// in a Slip make it invalid, because they might be restrictions.
//
// The package starts no goroutines. Signer and Verifier are safe for concurrent use.
package wire
