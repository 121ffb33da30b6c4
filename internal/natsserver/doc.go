// Package natsserver adds four features to an in-process NATS server: concurrent messages share one fsync (sharedsync.go), the
// message cache is bounded (blockcache.go), stored messages can be read directly (read.go), and a replica keeps the messages of
// consumers that it does not know yet (barrier.go). The subpackage store runs such a server as its own process.
//
// All four access the server's private fields, under the server's own locks (fields.go). A server of an unknown version is left
// unmodified.
//
// ShareSyncs runs one goroutine until it is stopped. Each stream also runs one while it waits for a sync or at a barrier.
//
// # Decisions
//
//   - Turning off SyncAlways and syncing ourselves would lose confirmed messages, because the server would then replace a
//     compacted block with an unsynced file.
//   - Atomic batches do not help: they are staged in separate files and cost six syncs. Purging in bulk is no faster than acking.
//   - Syncing the whole file system would cover all streams at once. But it also waits for other programs' writes, and does
//     nothing on some file systems.
//   - Responses are held back in the server and not in the clients, so clients of every release are safe.
//   - Replicated streams do not share syncs, because their Raft log already batches concurrent messages into one entry.
//   - A barrier before every entry would need no markers, but would cost a round trip between members per message.
package natsserver
