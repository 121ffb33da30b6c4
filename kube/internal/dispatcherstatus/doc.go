// Package dispatcherstatus is how the controller learns the status of the dispatchers. A subscription
// is ready only when every replica works from a table that has it, and nothing works from an
// older one any more.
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
// A replica is asked about a channel only while that is unready. The package does not depend on
// Kubernetes: only names of channels and subscriptions are exchanged.
//
// Goroutines: none.
package dispatcherstatus
