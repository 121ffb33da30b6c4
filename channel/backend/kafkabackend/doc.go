// Package kafkabackend keeps logs on Kafka. docs/design/kafka.md gives the reasons for its
// design. Package transport, in internal, talks to the brokers, and says why it does so itself.
//
//	            catalog topic (compacted)          which logs and groups there are; sealed or not
//	            fleet topic                        messages between the processes that share groups
//	log      -> topic {prefix}.{ns}.{name}.{id}    CloudEvents in binary mode
//	group    -> consumer group without members     positions, as plain commits
//
//	Publish -> producer (2 lanes a broker) -> topic -> fetcher (6 lanes a broker) -> cursor of each
//	             group commit                            long polls                    partition
//	                                                                                      |
//	            Ack -> tracker: contiguous prefix + acks above it <- assigner, in the leader's process
//	                       |                                                |               |
//	                       v                                                v               v
//	                   commit: offset + metadata                   member (Receive)    members of other
//	                                                                                   processes, by grants
//	                                                                                   in the fleet topic
//
// The number of connections does not depend on the number of logs: each broker has up to 4 for
// short requests, 2 to produce and 6 to fetch, and there are 2 for the catalog and fleet topics.
//
// Where to look:
//
//   - connections, logins, and which broker leads a partition: internal/transport
//   - publishing: publish.go; how records go out together: internal/transport/produce.go
//   - delivery: cursor.go reads a partition, assigner.go hands its records out, and member.go is
//     backend.Subscription; how many partitions are read at once: internal/transport/fetcher.go
//   - acks and positions: tracker.go, commit.go, position.go, savedposition.go
//   - leadership of a group: membership.go and role.go, two state machines without I/O; peers.go
//     and localgroup.go carry out their decisions
//   - which logs and groups exist: catalog.go, admin.go; how a log is sealed: seal.go; fences: remover.go
//   - how long topics keep records: topicrules.go, retention.go, removal.go
//
// Goroutines, all of which end with the Backend, besides the transport's:
//
//	TopicReader.Run       reads the catalog and, once this process has joined, the fleet topic
//	remover.run           removes records that all groups have settled
//	peers.heartbeat       tells the other processes that this one is alive
//	Backend.refresh       looks for partitions that were added
//	retentionChecker.run  checks that topics keep unsettled records
//	Batcher.loop          runs while requests wait: commits, changes of the catalog, messages
//	localGroup.retire, assigner.load, cursor.findLeader   one step each of a change of leaders
//
// Locks, in the order in which they are taken: peers, localGroup (which guards its assigner,
// cursors and members), transport.Fetcher.
//
// # Decisions
//
//   - Topic names have the log's incarnation, because older brokers have no topic ids. A broker that has lost its
//     data is recognised by the catalog topic's new id (Kafka 3.1 and later).
//   - Changes of the catalog are written in batches: a broker takes one batch for a partition at a time, and 5,000
//     logs need 15,000 changes.
//   - A side log's claim names its log and group, so their deletion ends it in the same record, also if an older
//     release writes that record.
//   - A log's own retention and replicas are in a catalog record beside its claim, which older releases pass over.
//     Other settings are corrected only if they keep too little: correcting the rest would delete records.
//   - Logs from before Config.Settled existed keep their settled records unless the setting is given.
//   - A plain commit has no generation, so the committing process is fenced instead. A commit counts before a
//     position that is saved in the catalog: it is newer, or was set back on purpose.
//   - The partitions of a channel are logs of their own, and not Kafka partitions with a leader
//     each: such leaders would need new messages between processes, which older releases could not
//     read during an upgrade.
//   - Requests have up to 1,000,000 bytes, as Event Hubs closes connections beyond 1,046,528. A connection is
//     replaced after four fifths of its login's lifetime.
//   - The catalog has no compare-and-set, so a remover checks its fence just before it writes the deletion. If it is
//     suspended in between, for as long as another process takes to lift the fence and publish, that record is lost.
//   - A topic counts as deleted only after 3 s of being unknown: a broker that starts knows nothing for a while.
package kafkabackend
