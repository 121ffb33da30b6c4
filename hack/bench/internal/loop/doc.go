// Package loop holds minimal forwarders, which serve as a lower bound for the cost. Each posts an event to step 1, the reply to
// step 2, and so on, using only an HTTP library. An accepted event is lost if the process dies.
//
//	POST / --202-->  [ goroutine per event: POST step 1 … POST step 5 ]
//
// NetHTTP uses net/http, and FastHTTP uses fasthttp. Accept only answers 202, to show the cost of HTTP itself at the ingress.
//
// Besides the servers' goroutines, each event has a goroutine while it runs through its steps. They are not awaited, since the
// process is killed when its measurement ends.
package loop
