// Package deaths finds the event whose computing ends the process, so that it does not end each next one too. A panic
// can be contained; a lack of memory, an overflow of the stack, or a kill by the liveness probe cannot.
//
// Nothing is written for ordinary work. Work that a dead process may have had is a Suspect. Each time that it computes:
//
//	write "one more death" --> compute --> take that back
//	'------------------ no other run computes ---------'
//
// So a note is left only by a death during its own computing, and never by one during a call. Work whose note says Most
// is refused. Once it gets past the computing at which the process died, its count is forgotten: several kills that
// happen to hit a healthy run do not add up.
//
// # Decisions
//
//   - Notes are in the payload store. A log cannot be asked by name, Kafka counts no deliveries, and an older release would
//     take the records of a new side log for dead letters.
//   - The backend's word is not enough to find suspects: JetStream may not have written down a delivery when the process
//     dies. So work that was due before this process began is suspect as well, unless the last process left a note that
//     it stopped in order.
//   - A backlog may have millions of such records, so only the first of each log are suspects, and only the first
//     computings are alone. The others are noted, too, and are alone after a death that has left their note.
//   - Each of these guesses may miss the guilty event. That costs one more death, after which it is among the first.
//   - While the store is away, work goes on without notes. An outage must not stop the workflows that do not need the store.
package deaths
