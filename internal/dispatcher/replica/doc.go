// Package replica is a dispatcher process whose table comes from elsewhere: the engine with its
// servers, their start and their end. In a standalone process files feed it, and in a cluster the
// API server's objects.
//
//	events (HTTP)  --> ingress --+                          +--> backend
//	events (HTTPS) --> ingress --+--> channel.Dispatcher ---+--> claims, served at links
//	                                    ^          |        +--> pods: chains within them
//	                                    |          '--> egress
//	            Dispatcher.Apply, SetPods: the owner of the table and the map
//
//	admin: /healthz /readyz /metrics /debug/hops /debug/dead-letters /api/v1/, and Life.Handlers
//
// # The beginning
//
// New takes the addresses, Open makes the engine, Serve runs it: the admin server
// first, then Life.Begin, then the servers for events.
//
// # The end
//
// Told to stop, a replica is unready at once and serves on for Linger, as its senders learn of that
// no sooner. Its answers close their connections meanwhile, so that senders connect to other replicas.
// Then it takes no more events, finishes the events in flight up to Drain, and gives the rest back.
// Only then are Life.Run and the admin server told to stop.
//
// # Goroutines
//
// Serve starts and awaits one for each server, and for each of Life.Run.
package replica
