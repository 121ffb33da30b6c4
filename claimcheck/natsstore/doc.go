// Package natsstore keeps payloads in a JetStream object store, for
// installations that have a NATS server and nothing else.
//
//	claimcheck.Store -- Put --> chunks of 256 KiB or 1 MiB, then the entry that makes them an object
//	                 -- Open -> entry, then chunk by chunk: the next message of the object's subject
//	                 -- List -> entries; then chunks that have none
//
// A range begins with the kth chunk. It is at least k messages after the first
// one in the stream, and a consumer made there tells how many chunks follow:
// the few that came before the wanted one are skipped.
//
// List asks for the entries of all objects, for any prefix: JetStream knows them by their encoded names only.
// So the millions of names of deduplicate are no objects: see once.go.
//
// Only the stream's leader says that something is missing, which entry is the present one, and where a list ends: see
// leader.go and scan.go.
//
// Goroutines: only the NATS client's, which end with the call they serve. The connection is the caller's.
//
// # Decisions
//
// Objects are written and read here, in the library's format. The library's Put can leak a goroutine and keeps the
// chunks of a cancelled upload. Its Get reads a whole object for the last byte, and ends after 5 s without a
// deadline.
//
// Buckets keep allow_direct, which lets any replica answer: chunks are read so, and running dispatchers of older releases
// could read nothing without it.
package natsstore
