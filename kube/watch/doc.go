// Package watch turns the API server's objects into a dispatcher's table.
//
//	SidestepChannels ---+                                +--> Dispatcher.Apply
//	ConfigMaps          +--> informers --> Watcher --> Table
//	(config-features) --+                    |           +--> dispatcherstatus.Handler
//	EventPolicies ------+                    |           +--> Places: which backends store each log
//	                                         +--> Features: Knative's feature flags, for the ingress
//
// Table is a pure function, so the controller also uses it to tell users why a subscription is unusable. It follows these rules:
//
//   - A reply to one of our channels is published in-process, without HTTP, if it accepts every event from the sender. This includes
//     the steps of a Sequence with OIDC on, because Knative writes EventPolicies that let each step send to the next channel.
//   - A step's annotations are read from the copy in the channel's status (Position.Step). If there is no copy, they are read from
//     the Service at the step's address; see KeepServices.
//   - A subscription is paused by an annotation on its channel. On the Subscription, it would be lost when Knative recreates that object.
//
// # Goroutines
//
// Watcher.Run starts informers and waits for them. While the API server is down, the last table stays in effect.
package watch
