// Package natsbackend stores logs in JetStream, on external servers or on a server embedded in this process. See
// docs/design/jetstream.md for how logs map to streams, and why.
//
//	Publish --> binding: headers + payload --> publisher --> client library --> wire --> server
//	                                              ^ gets the server's confirmation         |
//	Receive <-- member <-- Backend.hand (routes messages) <- client library <-- wire <-----+
//	              |  tracks unacked records and open pull requests                         ^
//	              +--> acks, nacks, in-progress notices, pull requests --------------------+
//	EnsureLog, Seal, ... --> catalog (list of logs, leases), shard (a stream's subjects)
//
// A record is stored as a message of the CloudEvents NATS protocol binding, or in a packed form if the binding cannot express it.
// The wire type passes header blocks through the client library as payload. The dialer type opens the library's connections, and
// rereads the secret and certificate files each time.
//
// The catalog is a stream that lists the logs. A shard is a stream that holds the records of many logs. A member is an open subscription.
// A trimmer removes the acked records of one shard.
//
// Where to look:
//
//   - publishing: publish.go; encoding a record as a message: binding.go, packed.go
//   - delivery: subscription.go implements backend.Subscription, pulls.go requests records, ordered.go elects the leader of an
//     ordered log, giving.go forwards a record to another group member, members.go tracks the members
//   - creating, sealing and deleting logs and groups: catalog.go, logs.go, groups.go, shard.go; deleting only if empty: remover.go;
//     consumers that are created lazily: lategroups.go; counting unacked records: lag.go
//   - replicated streams: why and when they use limits retention: retention.go, olderprocesses.go; removing their acked records:
//     trim.go, deletions.go, skipped.go
//   - connections and authentication: connection.go, dial.go, credentials.go
//   - the embedded server: server.go; workarounds for its faults after a kill: repair.go, tombstones/, anchor.go, lastmessage.go;
//     its memory use and shared fsyncs: internal/natsserver
//   - data loss on the server: emptied.go, purged.go, deletedconsumers.go
//   - quotas: quota.go, usage.go
//
// Close waits for the goroutines below. The client library's own goroutines end with its connection.
//
//   - hand routes messages to members, and tick maintains their unacked records and pull requests.
//   - anchor publishes short-lived dummy messages to active streams (anchor.go says why).
//   - watchStoreDisk detects a full store, watchQuotas exceeded quotas, and watchLosses a purged catalog or lost consumers.
//   - watchRetention switches the retention policy of replicated streams, and trim removes their acked records.
//   - order.run runs once for each member of an ordered log.
//   - Short-lived goroutines change subjects, delete records, wait for a large-record slot, or check that a consumer exists.
//
// # Decisions
//
//   - Headers are encoded by hand (wire.go), because the client library's maps lose the order that backend.Record promises. In a
//     flow of five stored steps, maps also cost 4 % more time per hop, and 503 allocations instead of 408.
//   - wire also forces a reconnect after a server error that the library treats as fatal, and aborts stuck writes. It must see
//     the unencrypted bytes, so the dialer does the TLS handshake, and WebSockets are not supported.
//   - Packed records will always be readable. Other writers' headers that contain a bare CR or a NUL are dropped. The CloudEvents
//     SDK does no percent-encoding and writes datacontenttype as an attribute; hack/conformance/bindings tests both directions.
//   - The first start stores the number of streams in the catalog, because that number determines each log's stream. The catalog
//     gets a sixteenth of MaxBytes, at most 64 MiB. When full, it rejects new entries instead of evicting old ones.
//   - A deleted log keeps a catalog entry for an hour, because an erased entry could reappear after the server is killed.
//   - After a server loses its data, consumers are recreated before the catalog entry, so no record is stored before its groups
//     exist. In a cluster the catalog must first be missing for 3 s, because a new leader may not know all streams yet.
//   - The server may wrongly mark a stream's last message as deleted, which no client can see. We append dummy messages (anchor.go), so
//     that the last message is not a record. A record stored by an earlier Sidestep build may already be marked. An external server
//     loses that record if it is killed before compaction removes the mark.
//   - Servers before 2.11 ignore the TTL of leases, so a process takes over a lease that it has seen unrenewed for a full TTL.
//   - A leader's pull requests expire after half the lease TTL. Otherwise a hung process with an open connection would keep
//     receiving the redelivered records.
//   - The client reconnects forever, even after an authentication error, because client and server rotate secrets separately.
//   - A clean shutdown of the embedded server takes 10 ms per consumer. Acks reach its files within 100 ms, so the process waits
//     only a little longer than that before it exits.
//   - Usage is exact for a stream that holds one namespace, and otherwise within a few percent. The estimate can be several times
//     too high or low for a log whose record sizes differ by orders of magnitude.
//   - Partitions of an ordered log are assigned round-robin to the processes that announce themselves in the catalog. A process
//     hands over a partition only after acking the records in progress, so nothing is delivered twice.
package natsbackend
