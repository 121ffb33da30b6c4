// Package payloadstores parses payload store URLs, opens the stores, and switches between stores while they are in use.
//
//	config-sidestep --Use--> current and former stores --> Ledger: saves their URLs across restarts
//	                                 |                        |
//	                                 v                        '--Follow--> other processes open the same stores
//	                        claimcheck.Checkroom: reads and writes payloads
//	                                 |
//	                        Run: deletes expired payloads, and drops former stores that are empty
//
// One process chooses the stores: the standalone process, or the controller in a cluster. A cluster's dispatchers follow its choice.
//
// # Goroutines
//
// The package starts no goroutines. Run blocks in the caller's goroutine.
package payloadstores
