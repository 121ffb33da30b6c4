// Package payload knows where the data of a large event is. The data is in a store of package claimcheck, and
// records and steps get references to it:
//
//	request --Claims.Store--> store <--claim in a record (Codec)
//	                            ^
//	                            '------link in a call (Claims.ByReference)
//
// On its way to a step, data may be on the process's own disk instead: see local.go.
//
// # What keeps a payload
//
// A payload is deleted in one of these ways.
//
//   - Early, by [Discards]: 30 s after the only record that referred to it was settled. [Tracker] tells whether there
//     was another. A payload is not deleted early if it is shared ([Share]: its channel has several subscriptions, a
//     caller gets it, or it is a flow's origin); if its event became a dead letter, waits in a side log or is retained;
//     if its record was delivered twice, or could not be settled; while a link to it is valid; or while a shadow reads
//     it ([Discards.Pin]).
//   - Likewise 30 s after the part of a join that alone referred to it has gone on: [Tracker.ReleasePart].
//   - Likewise 30 s after the end of the workflow run that alone had it as a file.
//   - With the side log of delivered events that alone refers to it: [Claims.Delete].
//   - Otherwise by the sweeper of package claimcheck: when its time is over, no link is valid, and every record left
//     in its namespace was stored after that time. [Codec.Encode] renews its time for each new record.
package payload
