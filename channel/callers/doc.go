// Package callers delivers a flow's answer to the client that asked for it.
//
//	request --Expect--> Call ------------Await----------------> 200, 204, 502
//	                     ^ Hand            ^ looks
//	                     |                 |
//	task in this process-+--> Store <------+---- GET of the Location, at any dispatcher
//	task in another one ------^
//
// If the engine task and the request are in the same process, the task hands the answer over directly. Before acking its record,
// the task writes the answer to the Store if a client may fetch it from there. That is the case if the request is in another
// process, the request has ended, or the client chose the token. A request polls the Store only while no local task is working on
// its event.
//
// The package has no goroutines.
package callers
