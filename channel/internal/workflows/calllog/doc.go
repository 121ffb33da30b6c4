// Package calllog stores the call results of workflow runs between checkpoints, so that a run resumes where it was after a crash. Each
// workflow has one call log, which is a side log. The package treats the data of entries as opaque.
//
// A run's work between two checkpoints is called an activation. It writes a chain of entries, each of which names its predecessor. If two
// processes execute the same run, their entries name the same predecessor, and the entry that is first in the log wins.
//
//	a1 <- a2 <- b3 <- b4        process a writes entries a1 and a2, and stalls; process b takes over and writes b3 and b4
//	       ^--------------- a3  process a resumes and writes a3, but must not act on it, because b3 came first
//
// Writers therefore need no lock. A writer appends its entry, reads the log up to it, and continues only if no competing entry came first.
// Once the run's result or next checkpoint is stored, it writes an end marker. The marker tells outdated copies of the run to stop, and
// allows the entries to be deleted.
//
//	entry.go  the stored format
//	index.go  the winning entries and their positions
//	log.go    batches the writes and reads of many runs
//	chain.go  appends and reads the entries of one activation
//	trim.go   acks old records, and copies live entries forward
package calllog
