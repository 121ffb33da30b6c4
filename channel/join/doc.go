// Package join collects related events (parts) under a key and combines them into one (a whole). The parts are the answers of a
// Parallel's branches, or events of the types that a Trigger joins. Late answers, workflow runs and throttled calls wait here
// too.
//
// Journal.Add appends a part to the journal if others are still missing. For the last part it returns a Claim instead, which is the
// exclusive right to process the key. Journal.Next returns a Claim for a key whose deadline has passed, or whose wait an operator has
// ended. The Claim's holder reads the parts (Read), combines them into a Whole, and marks them as consumed (Finish).
//
// The journal is a side log of parts, and of markers that list consumed parts. One process at a time, the leader, has it open and
// keeps an in-memory index of the waiting parts' keys, deadlines and positions. Records may be duplicated or reordered: a part is
// waiting unless some marker lists it. See docs/design/joins.md for the rationale.
//
// The package starts no goroutine.
package join
