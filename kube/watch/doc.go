// Package watch turns the API server's objects into a dispatcher's table.
//
//	SidestepChannels ---+                                +--> Dispatcher.Apply
//	ConfigMaps          +--> informers --> Watcher --> Table
//	(config-features) --+                    |           +--> dispatcherstatus.Handler
//	EventPolicies ------+                    |           +--> Places: where the logs are
//	                                         +--> Features, for ingress
//
// Table is a pure function, so the controller also uses it to tell users why a subscription is unusable. A reply to one of our
// channels is published in-process if the channel is certain to admit it. With OIDC on, Knative writes EventPolicies that let
// each step of a Sequence send to the next channel. A step's annotations come from Position.Step, or else from the Service at its
// address; see KeepServices. Paused subscriptions are listed in an annotation on the channel, because Knative's controllers
// recreate Subscriptions.
//
// # Goroutines
//
// Watcher.Run starts informers and waits for them. While the API server is down, the last table stays in effect.
package watch
