// Package compare tells how the answers of two steps differ that got the same events: a step and its shadow.
//
//	Answer, Answer --> Report: how many differ and where, an example for each place, how long they took
//
// Data that is too large for memory is compared by its digest: see Digests. A Report takes some
// 20 KiB at most, however many events there are.
package compare
