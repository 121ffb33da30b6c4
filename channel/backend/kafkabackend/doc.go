// Package kafkabackend stores logs in Kafka. docs/design/kafka.md explains the design. Package internal/transport is the Kafka
// client, and its doc explains why no existing client is used.
//
//	            catalog topic (compacted)          lists the logs and groups, and which logs are read-only
//	            fleet topic                        messages between the processes that share groups
//	log      -> topic {prefix}.{ns}.{name}.{id}    CloudEvents in binary mode
//	group    -> consumer group without members     stores the committed offsets
//
//	Publish -> producer (one per broker) ---> topic -> fetcher (one per broker) ---> cursor of each
//	             batches records                         long polls                    partition
//	                                                                                      |
//	            Ack -> tracker: records which offsets are acked <--- assigner, in the leader's process
//	                       |                                                |               |
//	                       v                                                v               v
//	                   commit: offset + metadata                   member (Receive)    members of other
//	                                                                                   processes, which get offsets
//	                                                                                   through the fleet topic
//
// The number of connections does not depend on the number of logs: we open up to 4 per broker for
// short requests, 2 to produce and 6 to fetch. Two more read Sidestep's internal topics.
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
//   - which logs and groups exist: catalog.go, admin.go
//   - blocking writes to a log: seal.go (for good), remover.go (while DeleteIf runs)
//   - how long topics keep records: topicrules.go, retention.go, removal.go
//
// Besides the transport's goroutines, the following run, at most until the Backend is closed:
//
//	TopicReader.Run       reads the catalog and, once this process has joined, the fleet topic
//	remover.run           removes records that all groups have acked
//	peers.heartbeat       tells the other processes that this one is alive
//	Backend.refresh       looks for partitions that were added
//	Backend.watchReach    leaves groups to other processes while a broker does not answer this process
//	retentionChecker.run  checks that topics keep unacked records
//	Batcher.loop          sends queued commits, catalog changes and messages to other processes
//	localGroup.retire, assigner.load, cursor.findLeader   short-lived; run when a group or partition changes leaders
//
// Locks, in the order in which they are taken: peers, localGroup (which guards its assigner,
// cursors and members), transport.Fetcher.
//
// # Decisions
//
//   - Topic names include the log's random ID, so that we can tell a recreated log from the old one even on brokers without topic IDs.
//   - If the catalog topic's ID changes, we conclude that Kafka has lost its data. This needs Kafka 3.1 or later.
//   - Catalog changes are batched, because a broker handles one batch per partition at a time, and 5,000 logs need 15,000
//     changes.
//   - A side log's catalog entry names the main log and the group that it belongs to. Deleting either of them therefore deletes the side
//     log too, even if an older release does the deleting.
//   - Per-log retention and replicas are in a separate catalog record, which older releases ignore.
//   - We shorten a topic's retention only if the user has set one for that log, because shortening it deletes records.
//   - Logs created before Config.Settled existed keep their acked records unless that setting is given.
//   - We do not use Kafka's group membership, so Kafka cannot reject a former leader's commit. Instead, a process stops committing when its
//     heartbeats are overdue.
//   - A committed offset wins over its backup in the catalog, because the commit is newer or was rewound on purpose.
//   - To spread a channel over several processes, we split it into separate logs. Giving each Kafka partition of one log to a different
//     process would need new kinds of messages, which older releases could not read during an upgrade.
//   - Requests are limited to 1,000,000 bytes, because Event Hubs closes the connection above 1,046,528.
//   - SASL sessions can expire, so we replace a connection after four fifths of its session's lifetime.
//   - Just before DeleteIf deletes a log, it checks that writes are still blocked. The two steps are not atomic, because the catalog has no
//     compare-and-set. If another process unblocks the log and publishes a record in between, that record is lost.
//   - A topic counts as deleted only after it has been unknown for 3 s, because a starting broker knows no topics for a while.
package kafkabackend
