// Package sidecar runs chains of steps in the pod that it is in. The reasons for its design
// are in docs/design/pods.md.
//
//	dispatcher                     Sidecar                              steps
//
//	POST event, slip, limits --> Verifier: is the slip (the list of steps) signed, for this pod and not expired?
//	                             |         are its ports allowed?
//	                             v
//	 <-- 503, busy ------------- is there free memory, and can the first step take another call?
//	                             |
//	                             |   +---------------------------------+
//	                             v   v                                 |
//	                             input event of step k --egress.Client--> 127.0.0.1:port
//	                             |   ^       kept until                |
//	 <-- 102 heartbeat (10 s)    |   |       step k has answered       |
//	                             |   +-- complete answer <-------------+
//	                             |       (in memory, or in a file if it does not fit)
//	                             v
//	 <-- 200, outcome, event --- completed: the last answer, or none
//	                             spilled (stopped early): the input of step k, and the reason
//
// A sidecar needs no broker connection or secret, and keeps no state. It calls steps with package egress, as the dispatcher does, but
// leaves all failure handling to the dispatcher. Only its payload files in the claims folder (Config.Claims) outlive the process. The next
// sidecar recognizes them by their name prefix, and deletes them at startup.
//
// # Payloads
//
// Data up to Config.Inline stays in memory. Larger data does too if Config.Memory allows. Otherwise it goes to a file in the claims folder.
// The file is deleted when its chain ends.
//
// A step can ask for large data by reference. The data then always goes to a file, and the step gets the file's URL in the dataref
// attribute. The step may answer with the URL of a file that it wrote to the folder; the chain renames that file and owns it. These URLs
// are always removed before an answer leaves the pod. Any other dataref, from a client or a step, is passed on unchanged.
//
// If no step of a chain asks for URLs, a large answer may be streamed to the next step: see relay.go.
//
// # Goroutines
//
// A Server runs one fasthttp goroutine per connection, plus a goroutine that watches connections with a running chain
// (watch.run). Shutdown waits for them. The client that calls steps and the server in links.go run one goroutine each, which Close
// waits for. Keys.Watch runs in the caller's goroutine.
//
// # Decisions
//
//   - The server uses fasthttp: a chain of five steps takes 152 µs, against 228 µs with net/http. fasthttp does not notice when a
//     client disconnects, so one goroutine peeks at the connections of long chains every 25 ms.
//   - A connection carries one event at a time. Multiplexing improved neither throughput nor CPU time.
//   - A terminating pod refuses chains with the reason "overload", which makes dispatchers of all versions try another pod. A
//     native sidecar gets SIGTERM last, so it also treats a step that refuses connections as a sign of termination.
//   - The readiness probe checks the steps only if they have names or are in Config.Ready, as in a Knative Service. A pod that was
//     started for an event must not receive it before its steps are listening.
//   - A step may refer only to a regular file beneath the claims folder, with no symbolic link in the path.
//   - Steps with an https address are called on loopback, with their host name as SNI. Their certificates are not checked,
//     because the pod is already authenticated and nobody can intercept traffic between its containers.
//   - A sidecar emits no spans, because an exporter would multiply the size of its binary.
package sidecar
