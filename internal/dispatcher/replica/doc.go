// Package replica runs one dispatcher process: it starts and stops the engine and its servers. The caller supplies the table of
// channels, from files in a standalone process and from Kubernetes objects in a cluster.
//
//	events (HTTP)  --> ingress --+                          +--> backend
//	events (HTTPS) --> ingress --+--> channel.Dispatcher ---+--> payload store, for large event data
//	                                    ^          |        +--> sidecars, which run several steps in one pod
//	                                    |          '--> egress: HTTP calls to steps
//	            the caller sets the channels (Dispatcher.Apply) and the pods (SetPods)
//
//	admin: /healthz /readyz /metrics /debug/hops /debug/dead-letters /api/v1/, and Life.Handlers
//
// # Startup
//
// New binds the addresses, Open creates the engine, and Serve runs it. Serve starts the admin server, calls Life.Begin, and then
// starts the event servers.
//
// # Shutdown
//
// On shutdown a replica becomes unready at once, but keeps serving for Linger, because senders take that long to notice. During
// that time each response closes its connection, so that senders reconnect to other replicas. The replica then stops accepting
// events, waits up to Drain for the events in flight, and returns the rest to the broker. Life.Run and the admin server stop last.
//
// # Goroutines
//
// Serve starts one goroutine per server and per function in Life.Run, and waits for them all.
package replica
