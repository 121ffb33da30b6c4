// Package backend defines the interface between the engine and the brokers: a durable log with consumer groups. It imports only
// the standard library.
//
//	         EnsureLog, EnsureGroup                    Lag
//	                  |                                 ^
//	                  v                                 |
//	Publish --> [ log: r1 r2 r3 r4 r5 ... ] --> group A: cursor --> member A1 --> Receive ... Ack
//	(returns nil       |                    |                   \-> member A2 --> Receive ... Ack
//	once durable)      |                    \-> group B: cursor --> member B1 --> Receive ... Ack
//	                   |
//	             Seal: rejects further records
//
// A record stays until every group that existed when it was stored has acked it. There is no Nack: the caller retries by itself,
// and may hold a delivery for as long as it wishes. Implementations hide broker details, such as the heartbeats that prevent
// redelivery to a slow consumer (JetStream) and committing only contiguous offsets (Kafka).
//
// Deduplication by Record.Dedup is only an optimization; correctness never depends on it.
//
// Package backendtest tests an implementation against this contract, and package membackend is the reference implementation.
// docs/design/backends.md lists the other work that a new broker needs.
package backend
