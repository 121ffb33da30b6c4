// Package payloadstores parses payload store URLs, opens the stores, and switches between stores while they are in use.
//
//	config-sidestep --Use-----> [new, former, ...] -- Ledger: outlives the process
//	                                 |                     |
//	                                 v                     '--Follow--> other processes
//	                        claimcheck.Checkroom
//	                                 |
//	                  Run: sweep, and forget empty stores --> [new]
//
// One process chooses the stores: the standalone process, or the controller in a cluster. A cluster's dispatchers follow its choice.
//
// # Goroutines
//
// The package starts no goroutines. Run blocks in the caller's goroutine.
package payloadstores
