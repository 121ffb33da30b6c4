// Package clusterbackends opens the backends and payload stores that the ConfigMap config-sidestep names, from inside a cluster.
// The controller decides which of them are in effect, and the dispatchers follow its decision.
//
//	config-sidestep --controller--> State (sidestep-state) --> dispatchers
//	                     |                                        |
//	                     '----> Servers <-------------------------'
//	                               |-- embedded: the built-in store's Service, with its password
//	                               |-- nats, kafka: the configured servers, with their Secrets copied to files
//	                               '-- payloads: the built-in store, or the configured URL
//
// # Decisions
//
// Secrets are polled by name every 10 s, because a watch would need permission to list them.
package clusterbackends
