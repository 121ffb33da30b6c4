// Package swapbackend combines several backends, called members, into one Backend. Logs can move between members while in use.
//
// Each log has a Place, which names the backends that store it:
//
//	Publish --> the current backend (Place.Home), or the target of a move (Place.Next) once the move has blocked writes
//	Receive <-- all backends that store the log; for an ordered log, only the oldest one
//
// # A move
//
// To move a log from a to b, the caller (internal/standalone or the Kubernetes controller) takes it through the placements below.
// The caller persists each placement before the next step, and can resume from any of them:
//
//	Place{Home: a}                   Prepare creates the log and its groups on b
//	Place{Home: a, Next: b}          subscriptions adapt to the new Place; Joined reports when all have
//	                                 SealAt blocks writes on a, which makes publishers switch to b
//	Place{Home: b, Former: [a]}      a's records are delivered; Drained reports when all are acked
//	Place{Home: b}                   Forget has deleted the log on a
//
// A move neither loses nor duplicates records, because each record is on exactly one backend and both backends are read. Per-key
// order is preserved, because an ordered log is read from the new backend only after the old one is drained.
//
// Side logs live on the same backend as their main log. Their records may not be due for days, so a move copies the records
// instead of waiting for their delivery: see sidelogs.go.
//
// A log can have several partitions (Place.Partitions, backend.Partition). They move together, and every method except Subscribe
// treats them as one log.
//
// A log that is deleted (DeleteLog) ends its subscriptions, even during a move. A later log of the
// same name needs new subscriptions.
//
// # Goroutines
//
// While a log is on several backends, each subscription runs one goroutine per backend to forward deliveries, and one more
// goroutine to retry failed subscribes. They exit when the log's Place changes or the subscription is closed. Close waits for them.
//
// # Decisions
//
//   - If two backends report the same unique ID for a log, they are the same broker, and nothing is moved.
//   - A move may delete the old log while another process is still reading it. That process does not report the log as missing.
//     It waits until it learns of the new backend.
//   - A new backend is opened before anything moves. It is rejected if its records are too small for the event data that we store inline.
//   - A move cannot end while a subscriber is still working on a record from the old backend. Until that record is acked, an ordered
//     log is not read from the new backend either.
//   - Brokers store partitions as side logs, so every release deletes, moves and counts them together with their log.
package swapbackend
