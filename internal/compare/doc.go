// Package compare reports the differences between the answers of a step and of its shadow, a service that gets the same events.
//
//	Answer, Answer --> Report: how many differ and where, an example for each place, how long they took
//
// Data that is too large for memory is compared by its digest: see Digests. A Report takes some
// 20 KiB at most, however many events there are.
package compare
