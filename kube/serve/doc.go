// Package serve is a dispatcher process on a cluster.
//
//	API server --> cache --> watch.Watcher --> table, places --> replica.Replica
//	                 |                                        ^    ^    ^    ^
//	                 |-- sidestep-state --> resources: backends -'    |    |    |
//	                 |                      and payload stores ----'    |    |
//	                 |-- Services, Pods, ... --> pods.Watcher: map -----'    |
//	                 |-- Secret --> certificate ---> TLS --------------------|
//	                 |-- config-features, EventPolicies --> access ----------'
//	                 '-- config-features --> EventTypes of incoming events, if these are wanted
//
// access authorizes senders with Knative's own code (eventing's pkg/auth), which verifies tokens
// and applies the policies. Tokens that were verified are remembered until they expire.
//
// Where Knative Serving is installed, and config-sidestep wants its Services to be called directly,
// a direct.Router tells the replica the servers behind their URLs. It has a cache of its own, as
// its kinds may come and go.
//
// # Goroutines
//
// Run starts and awaits the caches with their informers, the two Watchers, the Router, and the
// replica with its servers; and with the replica the loops that follow the state, keep Secrets as
// files, make EventTypes, start scheduled runs, and renew the key for slips.
package serve
