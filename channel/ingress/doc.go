// Package ingress receives events over HTTP. Its Handler responds with 202 only once the event is stored durably.
//
//	stage of a POST                                 typical errors
//	1. find the channel by host or path             400 404 405
//	2. check that the backend is not full           503
//	3. read the body, within the memory budget      413 503
//	4. decode the event                             400
//	5. store the event, and respond with 202        404 413 503
//
// The body of every error response explains the problem and states the limit, if one was exceeded. A 503 carries Retry-After. A
// refused request has no effect, except that a batch (batch.go) may be stored in part before a 503.
//
// A client may wait for the answer of the flow instead of a 202: see callers.go.
//
// All other responses follow the data plane contract of the Knative channel specification, and the HTTP protocol binding and
// webhook abuse protection of CloudEvents v1.0.2.
//
// A Handler's logic is independent of the HTTP library. Server runs it on fasthttp, and it is also an http.Handler for net/http.
// Both behave the same.
//
// A panic affects only its own request, which gets a 500. Deferred calls release its memory budget, table view and caller slot.
//
// Goroutines: one for each active connection.
//
// # Decisions
//
//   - fasthttp differs from net/http in four ways, each covered by a test. It does not detect a truncated body, so we compare the
//     length. It would read bodies before the budget is charged, so we make it stream them. It normalizes dots and slashes, so we
//     use the original path. It does not detect a disconnected client, so that client's event is still stored, and we poll the
//     connection of a waiting caller every second.
//   - net/http treats a half-closed connection as a disconnect, and sends 200 if the handler writes nothing. The handler
//     therefore sends an explicit 503.
//   - When memory is short, stalled uploads are evicted, oldest first. They are taken from the waiting event's own namespace if
//     that has used up its share, and otherwise from the namespace that holds the most. A namespace whose network failed can thus
//     still send new events.
package ingress
