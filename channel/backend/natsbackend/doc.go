// Package natsbackend keeps logs on JetStream: on servers elsewhere, or on one
// embedded in this process. How logs map to streams, and why, is in
// docs/design/jetstream.md.
//
//	Publish --> binding: headers + payload --> publisher --> client library --> wire --> server
//	                                              ^ confirmation, by its inbox             |
//	Receive <-- member <-- hand <-- deliveries <------------ client library <-- wire <-----+
//	              |  window, pulls, held records, +WPI                                     ^
//	              +--> Ack, -NAK, requests for more ---------------------------------------+
//	EnsureLog, Seal, ... --> catalog (which logs there are, leases), shard (a stream's subjects)
//
// A record is a message of the CloudEvents NATS protocol binding, or packed where
// that cannot express it. wire lets header blocks pass the client library as
// payload; dialer makes its connections, with files for secrets and certificates
// that are read anew each time.
//
// Where to look:
//
//   - publishing: publish.go; how a record is written as a message: binding.go, packed.go
//   - delivery: subscription.go is backend.Subscription, pulls.go asks the broker for records,
//     ordered.go waits for its turn in an ordered log, giving.go gives a record to another member, members.go lists the members
//   - which logs and groups exist, sealing: catalog.go, admin.go, shard.go; fences: remover.go; groups that cost nothing
//     until they get a record: lategroups.go
//   - replicated streams: why and when they have limits retention: retention.go, olderprocesses.go; who removes their
//     settled records: trim.go, deletions.go
//   - connections and logins: dial.go, credentials.go
//   - the embedded server: server.go; workarounds for its faults after a kill: repair.go,
//     tombstones/, anchor.go, lastmessage.go; its memory and its shared syncs: internal/natsserver
//   - losses on the server: emptied.go, purged.go, deletedconsumers.go
//   - quotas: quota.go, usage.go
//
// Goroutines, each awaited by Close: hand gives messages to members; tick looks after members' held
// records and open requests; anchor leaves anchors in streams that are used; watchStoreDisk sees a full store; watchQuotas finds
// namespaces that keep too much; watchLosses finds a purged catalog and lost consumers; watchRetention converts
// replicated streams, and trim purges them; an order.run for each member of an ordered log; short-lived
// goroutines that change a stream's subjects, delete records, wait for the place of a large record, or look whether
// a consumer is gone. The client library has its own, which end with its connection.
//
// # Decisions
//
//   - The client library keeps headers in maps, which lose the order that backend.Record promises. So they are encoded
//     by hand (wire.go). With maps, five stored steps also take 4 % longer for a hop, and 503 allocations instead of 408.
//     wire also has the library connect again after an error of the server that would end it for good, and gives up a
//     write that is stuck. It must see the bytes, so the dialer does the TLS handshake, and WebSockets are not supported.
//   - Packed records are read for ever. Headers of other writers with a bare CR or a NUL are left out. The
//     CloudEvents SDK does no percent-encoding and writes datacontenttype as an attribute; hack/conformance/bindings
//     tests it both ways.
//   - The first start writes the number of streams into the catalog, because it decides which stream a log is in. The
//     catalog gets a sixteenth of MaxBytes, 64 MiB at most, and refuses entries rather than forget a log.
//   - A deleted log leaves a catalog entry for an hour: an erased entry could come back when the server is killed.
//   - After a server comes back empty, consumers are made before the catalog entry, so no record precedes its groups.
//     A cluster must lack the catalog for 3 s first, as a new leader may not know all streams at once.
//   - A record that was a stream's last message under a build without anchors may carry a false tombstone, which no
//     client can see. An external server loses that record if it is killed before it compacts the tombstone away.
//   - Servers before 2.11 ignore the TTL of leases, so a process takes over a lease that it has watched for a whole
//     term without a renewal.
//   - A leader's requests for records end after half a lease. Otherwise a process that hangs with an open connection
//     would be sent the returning records again and again.
//   - The connection is made again for ever, also after a refused login: a secret is replaced on one side first.
//   - An orderly stop takes the embedded server 10 ms for each consumer. Acks reach its files within 100 ms, so the
//     process waits a little longer than that and leaves.
//   - Usage is exact where a stream holds one namespace, and else within a few percent. A log whose records differ in
//     size by orders of magnitude can be misjudged several times over.
//   - Partitions of an ordered log are given out in turn to the processes that announce themselves in the catalog. A
//     process yields another's partition only after its records are settled, so nothing is delivered twice.
package natsbackend
