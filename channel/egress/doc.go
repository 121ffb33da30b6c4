// Package egress sends events over HTTP: to steps, reply addresses and dead letter sinks. A Client
// makes one attempt at a time. Whether there is another one is up to the engine, in package channel.
//
//	Send(Request)    send.go
//	   |
//	   v
//	limiter.go       waits for a place: so many attempts at a time as the server takes
//	   |
//	direct.go        chooses a server behind the URL, if somebody knows one
//	   |
//	   +-- lean.go   plain http, on kept connections (pool.go)
//	   +-- full.go   https, proxies, and data that is not in memory, with net/http
//	   |
//	   v
//	answer.go        interprets the response of either client --> Result
//	   |
//	stream.go        lets the next step read a large answer while it comes
//
// # Other services for the engine
//
//   - Caller.Call, in call.go: any other HTTP request, for workflows, with the same limiter. forbidden.go has the
//     addresses that it may not reach
//   - Pacer.Turn, in pacer.go: whether a step with a rate may get one more event now
//   - Request.Ticket, in ticket.go: the turn of a request with a limit by key
//   - Retryable and Policy.Pause, in backoff.go: whether another attempt may turn out better, and how
//     long it has to wait
//   - DeadLetter, in deadletter.go: the event with the reason why it failed
//
// # Goroutines
//
// One for each Client, which closes idle connections; Close awaits it. An attempt on the lean way
// runs in the caller's goroutine; net/http has its own. The attempt that reads a Stream has one,
// and one for its timeout; Finish or Abort awaits the first.
//
// docs/design/payloads-and-http.md says why there are two ways, and how the limiter decides.
package egress
