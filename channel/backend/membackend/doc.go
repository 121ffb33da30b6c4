// Package membackend keeps logs in memory. It is the reference implementation of package backend, and deliberately simple: one
// lock and no goroutines. Unit tests and simulations use it, also inside testing/synctest bubbles. Nothing is persisted.
//
//	Store --+-- log "ns/a" -- records  r1 r2 r3
//	        |                   |
//	        |                   +-- group X: unacked {r2, r3}, and which subscription has each
//	        |                   +-- group Y: unacked {r3}
//	        +-- log "ns/b" ...
//
//	Backend (one process's connection) -- Subscription (a member) -- Receive, Ack
//
// A Store stands for the broker, a Backend for one process's connection to it. Kill simulates
// SIGKILL, and Cut a broken network.
package membackend
