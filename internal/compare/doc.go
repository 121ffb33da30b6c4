// Package compare reports the differences between the answers of a step and of its shadow, a service that gets the same events.
//
//	step's Answer, shadow's Answer --> Report: how many answers differ, in which fields (with an example each), and call durations
//
// Data that is too large for memory is compared by its digest: see Digests. A Report takes some
// 20 KiB at most, however many events there are.
package compare
