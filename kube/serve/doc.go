// Package serve runs a dispatcher process in a Kubernetes cluster.
//
//	API server --> cache --> watch.Watcher: routing table, each log's backends -------+--> replica.Replica
//	                 |-- sidestep-state --> resources: backends and payload stores ---+
//	                 |-- Services, Pods --> pods.Watcher: which steps share a pod ----+
//	                 |-- Secret --> TLS certificate ----------------------------------+
//	                 |-- config-features, EventPolicies --> access: who may send -----'
//	                 '-- config-features --> whether to create EventTypes for incoming events
//
// Senders are authorized with Knative's own code (eventing's pkg/auth), which verifies tokens and applies EventPolicies. Verified
// tokens are cached until they expire.
//
// If Knative Serving is installed and config-sidestep enables direct calls, a direct.Router resolves step URLs to servers. It has
// a separate cache, because Serving's CRDs may be installed or removed at any time.
//
// # Goroutines
//
// Run starts the caches and their informers, the two Watchers, the Router, and the replica with its servers, and waits for all of
// them. The replica runs the loops that follow sidestep-state, mirror Secrets, create EventTypes, start scheduled runs, and
// reload the routing slip key.
package serve
