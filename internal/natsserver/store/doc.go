// Package store runs a JetStream server as a separate process. It stores the logs on a Kubernetes cluster that has no other broker.
//
//	dispatchers --(4222, TLS, password)--> Server <--(6222, TLS)--> its peers
//	probes -------(8222, /healthz)------->   |
//	                                         v
//	                                   Config.Dir, synced to disk before each publish ack
//
// Even a single server runs in clustered mode, because the files of a standalone server cannot join a cluster later. See grow.go
// for growing from one server to three.
//
// Clients and peers from releases without TLS support are accepted until ModeFile requires TLS; see security.go.
//
// Startup lasts until all stored records are read. /healthz fails until then, so probes need generous limits.
//
// Run waits for all goroutines: those of the server and of package natsserver, growth.run, and watchSpace.
package store
