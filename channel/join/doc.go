// Package join collects related events (parts) under a key and combines them into one (a whole). The parts are the answers of a
// Parallel's branches, or events of the types that a Trigger joins. Late answers, workflow runs and throttled calls wait here
// too.
//
//	part --> Journal.Add --+-- others are missing --> appended to the journal
//	                       '-- it is the last one --> Claim --> Read --> Whole --> Finish: a marker is appended
//	deadline, by hand ------- Journal.Next ------------^
//
// The journal is a side log of parts, and of markers that list consumed parts. One process at a time, the leader, has it open and
// keeps an in-memory index of the waiting parts' keys, deadlines and positions. Records may be duplicated or reordered: a part is
// waiting unless some marker lists it. See docs/design/joins.md for the rationale.
//
// The package starts no goroutine.
package join
