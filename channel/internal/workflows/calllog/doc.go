// Package calllog stores the call results of workflow runs between checkpoints, so that a run resumes where it was after a crash.
// Each workflow has one call log, which is a side log. The package treats the data of entries as opaque.
//
// Each activation of a run writes a chain of entries, each of which names its predecessor. If two processes execute the same run,
// log order decides: among entries with the same predecessor, the first one wins.
//
//	a1 <- a2 <- b3 <- b4        process b has taken over after a2
//	       ^--------------- a3  process a wakes up: its entry comes too late, and it does not act on it
//
// So writers need no lock. A writer appends its entry, reads the log up to that entry, and acts only if it has won. Once the run's result
// or next checkpoint is stored, an end marker is written. The marker makes the chain obsolete, and stops outdated copies of the run.
//
//	entry.go  the stored format
//	index.go  the winning entries and their positions
//	log.go    batches the writes and reads of many runs
//	chain.go  appends and reads the entries of one activation
//	trim.go   acks old records, and copies live entries forward
package calllog
