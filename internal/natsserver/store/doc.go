// Package store is a JetStream server as a process of its own. It keeps the logs on a cluster that
// has no broker.
//
//	dispatchers --(4222, TLS, password)--> Server <--(6222, TLS)--> its peers
//	probes -------(8222, /healthz)------->   |
//	                                         v
//	                                   Config.Dir, synced before each confirmation
//
// It is clustered from the start, with one server as with three: the files of a
// server that stood alone cannot join a cluster. grow.go takes it from one to three.
//
// Clients and peers of a release that knows no TLS are served as well until a file says that
// there are none any more, see security.
//
// A start takes as long as its log takes to be read; /healthz is not well until then, so that
// probes must be patient.
//
// Goroutines: the server's, natsserver's, growth.run and watchRoom; Run awaits their end.
package store
