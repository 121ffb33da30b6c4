// Package callers delivers a flow's answer to the client that asked for it.
//
//	request --Expect--> Call ------------Await----------------> 200, 204, 502
//	                     ^ Hand            ^ looks
//	                     |                 |
//	task in this process-+--> Store <------+---- GET of the Location, at any dispatcher
//	task in another one ------^
//
// The client's HTTP request waits while an engine task processes its event. If both are in the same process, the task hands the answer
// over directly. Otherwise the request polls the Store.
//
// If no request is waiting in the task's process, the task writes the answer to the Store before it acks the event. It also does so if
// the client supplied its own token, because that client can come back with the token and ask again.
//
// The package has no goroutines.
package callers
