// Package calllog stores what the runs of a workflow learn between two checkpoints, so that a run goes on after a crash from where
// it was. It is a side log of the workflow, and does not interpret the data of its entries.
//
// Each activation of a run has a chain of entries, in which each names the one before it. The order of the log decides between two
// processes that work on one run: of the entries that name the same predecessor, the first counts.
//
//	a1 <- a2 <- b3 <- b4        process b has taken over after a2
//	       ^--------------- a3  process a wakes up: its entry comes too late, and it does not act on it
//
// So a writer reads the log up to its own entry before it acts, and needs no lease. A mark says that the outcome of an activation is
// stored elsewhere. It ends the activation's entries, and any copy of the run that stands there or earlier.
//
//	entry.go  the stored format
//	index.go  which entries count, and where they are
//	log.go    many runs share one write, and one read
//	chain.go  what an activation does with the log
//	trim.go   which records are settled, and which entries are copied forward
package calllog
