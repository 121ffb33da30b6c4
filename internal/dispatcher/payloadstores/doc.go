// Package payloadstores keeps the stores open that payloads are in, and changes them while
// they are used.
//
//	config-sidestep --Use-----> [new, former, ...] -- Ledger: outlives the process
//	                                 |                     |
//	                                 v                     '--Follow--> other processes
//	                        claimcheck.Checkroom
//	                                 |
//	                  Run: sweep, and forget empty stores --> [new]
//
// One process decides: a standalone one, or a cluster's controller. The dispatchers of
// a cluster follow.
//
// # Goroutines
//
// None: Run and its like are the caller's.
package payloadstores
