// Package natsserver gives a NATS server in this process four abilities that it has no option for: messages that
// come together share a sync (sharedsync.go), stored messages do not fill the memory (blockcache.go), they can be read
// quickly (read.go), and a replica keeps the messages of consumers that it has yet to hear of (barrier.go).
//
// All reach into the server's private fields, under the server's locks (fields.go). A server of another version is
// left alone, and works as its options say.
//
// Goroutines: one for each stream whose answers wait for a sync or whose entries wait at a barrier, and one from ShareSyncs until its stop.
//
// # Decisions
//
//   - A server without SyncAlways and a sync of our own would lose confirmed messages: it replaces a compacted block
//     by a file that it has not synced.
//   - Atomic batches are written to files of their own first, and cost six syncs. Purging settled messages in bulk
//     is no faster than acking them.
//   - One sync of the whole file system would serve all streams. But it also waits for what other programs have
//     written, and on some file systems it does nothing.
//   - The answers wait in the server and not in its clients, so clients of every release are safe.
//   - Streams with several replicas share no syncs: their Raft log takes messages that come together in one entry.
//   - A barrier before every entry would need no marks, but a round trip between members for each message.
package natsserver
