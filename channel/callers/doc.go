// Package callers delivers a flow's answer to the client that asked for it.
//
//	engine task --answer, in the same process--> waiting HTTP request (Call) --> status 200, 204 or 502
//	     |                                            | polls
//	     |                                            v
//	     '--------writes the answer---------------> Store <--reads-- a later GET of the answer's URL, at any dispatcher
//
// The client's HTTP request waits while an engine task processes its event. If both are in the same process, the task hands the answer
// over directly. Otherwise the request polls the Store.
//
// If no request is waiting in the task's process, the task writes the answer to the Store before it acks the event. It also does so if
// the client supplied its own token, because that client can come back with the token and ask again.
//
// The package has no goroutines.
package callers
