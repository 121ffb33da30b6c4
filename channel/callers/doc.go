// Package callers delivers a flow's answer to the client that asked for it.
//
//	request --Expect--> Call ------------Await----------------> 200, 204, 502
//	                     ^ Hand            ^ looks
//	                     |                 |
//	task in this process-+--> Store <------+---- GET of the Location, at any dispatcher
//	task in another one ------^
//
// The client's HTTP request waits while an engine task processes its event. If both are in the same process, the task hands the answer
// over directly. The task writes the answer to the Store, before it acks the event, if the client may look for it there: the request
// is in another process, the request has ended, or the client chose its own token for fetching the answer. A request polls the Store
// only while no local task is working on its event.
//
// The package has no goroutines.
package callers
