// Package claimcheck keeps payloads that are too large for a log in a store, and
// hands out claims to them: small, signed, and good for reading the very bytes again.
//
//	body -- head --> Checkroom.Store --> Store.Put: payload | trailer
//	     -- rest -'        |
//	                       v
//	                     Claim --> Header: a signed text --> internal header of a record
//	                                                               |
//	        subscriber  <-- Open: a stream, complete only if right <-- ParseHeader
//	   its own request  <-- Handler: ranges, verified by block <-- Link: signed, expires
//
// # The life of a payload
//
//	Store ----------------------------------------------> expires: its name says when
//	   Carry: less than half of its time left? a mark ---------------> renewed
//	   Link: a mark -------> linked until
//	   Discard: nobody else holds it, no valid link --> deleted
//	   process died in between --> nobody deletes it --> Sweep: its time is over, no mark,
//	                                                      no older record --> deleted
//
// A claim is put before its record is published, renewed before it is published
// again, and deleted after the record is settled. So a crash leaves an object too
// many, which is swept, and never a record whose payload is missing.
//
// # Parts
//
// Store is the seam: claimcheck/filestore, claimcheck/blobstore (memory, S3, GCS, Azure) and
// claimcheck/natsstore implement it, claimcheck/storetest has the tests that each of them must
// pass, claimcheck/stores opens one by its URL. Checkroom is all the rest; it holds several stores,
// of which one is written to. Keys sign. An Observer is told, for metrics.
//
// # Memory
//
// Store and Open take a fixed buffer per stream and 32 bytes per MiB of payload;
// ranges and comparisons (Payload.Same) 1 MiB more. A sweep holds 8,192 names at a
// time. A Checkroom holds the MACs of the last 8,192 payloads that it stored, less than 2 MiB,
// and caches as many bytes of payloads as Config.Keep says.
//
// # Goroutines
//
// Watch and Sweep run in the caller's goroutine. A stream of a payload that may be longer than 128
// KiB has a reading and a hashing goroutine (readahead), or only a hashing goroutine if the payload
// will be cached (parallelHasher). Store awaits them before it returns, and the reader that Open
// returned does in its Close. An Upload has a goroutine for its put, which End awaits.
//
// # Decisions
//
//   - A block is right if it leads from the state of SHA-256 before it to the state after it: any other block that
//     does so would be a collision.
//   - The MAC's key is made at the start and never leaves the process, so the MAC shows changes as surely as the
//     hash. Other processes, links, ranges, processors without AES instructions and strict FIPS 140 use the SHA-256.
//   - A claim leaves the process only when the object is in the store: see Upload.
//   - Marks are made only when less than half of a payload's time is left, so most payloads cost one put and one
//     delete. A put may take half of that time at most, or a sweeper could be quicker than the record.
//   - Claims do not cross namespaces, so an object has readers of one namespace. They are signed by HMAC, as
//     dispatchers both sign and verify them.
//   - A link serves one range a request, since each range costs a block, and with Content-Security-Policy: sandbox,
//     since the bytes are a stranger's.
//   - An unchanged answer is found by comparing it with the trailer, block by block, before anything is written.
//   - A former store is never made anew: an empty folder in place of a missing volume would make its payloads count
//     as lost.
//   - Payloads and marks in a folder are synced only if the log is as durable: otherwise a sync would cost time and
//     save nothing.
package claimcheck
