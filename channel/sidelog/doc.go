// Package sidelog names, creates, finds and counts side logs. A side log is an auxiliary log that belongs to one subscription of
// a channel.
//
// Events with a long wait are stored in one side log per range of delays. Each side log is thus roughly ordered by due time, and
// the engine reads it like any other log, with its own runner:
//
//	ns/c//<uid>/retry-4s        r3 r4 r5 ...   --> runner: holds r3 until it is due
//	ns/c//<uid>/retry-16s       r1 r2 ...      --> runner: holds r1
//	ns/c//<uid>/retry-later-1h  r6 ...         --> runner; delayed events are no backlog
//	ns/c//<uid>/dead-letters    r0 ...         no runner: see package letters
//
// A subscription's backlog spans its channel's log and its side logs; see [BacklogOf].
package sidelog
