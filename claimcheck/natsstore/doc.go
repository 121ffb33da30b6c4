// Package natsstore keeps payloads in a JetStream object store, for
// installations that have a NATS server and nothing else.
//
//	Put   writes chunks of 256 KiB or 1 MiB, then the object's metadata message (its entry)
//	Open  reads the entry, then fetches the chunks in order from the object's subject
//	List  reports the entries, then the chunks without an entry, which are unfinished uploads
//
// All objects share one stream, so their chunks can interleave, and a range read has to search for the chunk that it needs. To find chunk
// 10, it creates a consumer 10 messages past the object's first chunk. The consumer reports how many of the object's chunks remain, which
// shows how much further to jump.
//
// List reads the entries of all objects whatever the prefix, because JetStream indexes them only by their encoded names.
// Deduplication notes, which can number in the millions, are therefore not stored as objects: see once.go.
//
// Replicas may lag. So only the stream's leader is trusted to report that something is missing, which version of an object is
// current, and where a listing ends: see leader.go and scan.go.
//
// The only goroutines are the NATS client's, and they end with the call that they serve. The caller owns the connection.
//
// # Decisions
//
// This package reads and writes objects itself, in the client library's format. The library's Put can leak a goroutine, and keeps
// the chunks of a cancelled upload. Its Get reads an entire object to reach the last byte, and times out after 5 s if the context
// has no deadline.
//
// Buckets keep allow_direct, which lets any replica answer. Chunk reads use it, and running dispatchers of older releases need it
// for every read.
package natsstore
