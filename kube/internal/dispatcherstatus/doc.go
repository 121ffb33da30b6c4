// Package dispatcherstatus lets the controller ask the dispatchers whether they have applied a change. For example, a new subscription is
// ready only when every replica has it in its routing table, and has finished the events that it routed with older tables.
//
//	controller                          dispatcher
//	   |  POST /rollcall                    |
//	   |  {channels: [ns/a, ns/b]}   -----> | Handler.Applied(epoch, entries)
//	   |                                    |   after each Dispatcher.Apply
//	   |  Answer{epoch, observed,    <----- |
//	   |    channels{ns/a: ...}}            |
//	   v
//	Answer.Has, Answer.Without
//
// The controller polls for a channel's state only while it waits for the dispatchers to catch up. It also uses this protocol to ask about
// load, warnings and access to Secrets. The package does not import Kubernetes, because the messages identify channels and subscriptions by
// plain strings.
//
// Goroutines: none.
package dispatcherstatus
