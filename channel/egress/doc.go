// Package egress sends events over HTTP to steps, reply addresses and dead letter sinks. Each Send makes a single attempt.
// Retries are up to channel/internal/engine.
//
//	Send(Request)    send.go
//	   |
//	   v
//	limiter.go       waits for a slot: concurrency adapts to what the server can handle
//	   |
//	direct.go        chooses a server behind the URL, if Config.Replicas (replicas.go) or Config.Direct knows one
//	   |
//	   +-- lean.go   plain http, on pooled connections (pool.go)
//	   +-- full.go   https, proxies, and data that is not in memory, with net/http
//	   |
//	   v
//	answer.go        interprets the response of either client --> Result
//	   |
//	stream.go        lets the next step read a large answer while it is still arriving
//
// # Other services for the engine
//
//   - Caller.Call (call.go) makes arbitrary HTTP requests for workflows, through the same limiter. forbidden.go lists the
//     addresses that such requests must not reach.
//   - Pacer.Turn (pacer.go) waits until a rate-limited step may receive another event, or a step without pods has one.
//   - Request.Ticket (ticket.go) makes a request wait for its turn under a per-key limit.
//   - Retryable and Policy.Pause (backoff.go) decide whether to retry, and after what delay.
//   - DeadLetter (deadletter.go) adds the reason for a failure to an event.
//
// # Goroutines
//
// Each Client runs one goroutine that closes idle connections; Close waits for it. The lean client runs in the caller's
// goroutine, while net/http starts its own. An attempt that reads a Stream runs in a separate goroutine, which Finish or Abort
// waits for, and starts a second one for its timeout.
//
// docs/design/payloads-and-http.md explains why there are two HTTP clients, and how the limiter works.
package egress
