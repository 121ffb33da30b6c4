// Package sidelog names, creates, finds and counts side logs. A side log is an auxiliary log that belongs to one subscription of
// a channel.
//
// Events with a long wait are stored in one side log per range of delays. Each side log is thus roughly ordered by due time, and
// the engine reads it like any other log, with its own runner:
//
//	side log                    records
//	ns/c//<uid>/retry-4s        r3 r4 r5 ...   its runner waits until r3 is due
//	ns/c//<uid>/retry-16s       r1 r2 ...      its runner waits until r1 is due
//	ns/c//<uid>/retry-later-1h  r6 ...         read the same way, but holds scheduled events instead of retries
//	ns/c//<uid>/dead-letters    r0 ...         has no runner: see package letters
//
// A subscription's backlog spans its channel's log and its side logs; see [BacklogOf].
package sidelog
