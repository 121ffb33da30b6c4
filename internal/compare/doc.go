// Package compare reports how the answers of a step and its shadow to the same events differ.
//
//	Answer, Answer --> Report: how many differ and where, an example for each place, how long they took
//
// Data that is too large for memory is compared by its digest: see Digests. A Report takes some
// 20 KiB at most, however many events there are.
package compare
