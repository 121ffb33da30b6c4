// Package payload tracks where the data of large events is stored. The data lives in a store of package claimcheck. Records refer
// to it by a claim (its signed name), and steps by a link:
//
//	incoming data --Claims.Store--> payload store <-- claim in a record's header (Codec)
//	                                      ^
//	                                      '---------- download link in a request to a step (Claims.ByReference)
//
// On its way to a step, data may be on the process's own disk instead: see local.go.
//
// # When a payload is deleted
//
// A payload is deleted in one of these ways.
//
//   - Early, by [Discards], 30 s after the only record that referred to it was acked. [Tracker] checks for other references.
//   - 30 s after the only join part that referred to it was consumed; see [Tracker.ReleasePart].
//   - 30 s after the end of the only workflow run that held it as a file.
//   - Together with the side log of retained events that holds the only reference; see [Claims.Delete].
//   - Otherwise by the sweeper of package claimcheck, once the payload has expired, no link is valid, and all remaining records
//     in its namespace are newer than the expiry. [Codec.Encode] extends the expiry for each new record.
//
// A payload is not deleted early in these cases:
//
//   - It is shared (see [Share]): its channel has several subscriptions, a waiting sender gets it, or a flow started with it.
//   - Its event may be read again: it is a dead letter, waits in a side log, is retained, was redelivered or could not be acked.
//   - It is in use: a download link is still valid, or a shadow service is reading it ([Discards.Pin]).
package payload
