// Package dispatcherstatus is the protocol with which the controller polls the dispatchers. A subscription is ready only when
// every replica has applied a routing table that contains it, and has finished all work based on older tables.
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
// The controller polls for a channel only while the channel is not ready. The package does not depend on Kubernetes, because only
// the names of channels and subscriptions are exchanged.
//
// Goroutines: none.
package dispatcherstatus
