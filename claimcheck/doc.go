// Package claimcheck puts payloads that are too large for a log into a store, and issues claims for them. A claim is a small,
// signed reference with which exactly the same bytes can be read back. The store also holds small named objects that processes
// share: notes, which expire, and notices, which do not.
//
//	write:    data --> Checkroom.Store --> Store.Put writes the payload and its hashes
//	                          '----------> Claim --> Header signs it --> internal header of a record
//	deliver:  record --> ParseHeader --> Claim --> Open --> data for the subscriber, cut short if it is corrupt
//	download: Claim --> Link --> signed URL that expires --> Handler serves byte ranges, and verifies each block
//
// # The life of a payload
//
//	Store    writes the payload, with its expiry in its name
//	Carry    writes a marker object that extends the expiry, if less than half of the TTL is left
//	Link     writes a marker object that keeps the payload until the download link expires
//	Discard  deletes the payload early, when its last user is done and no link is valid
//	Sweep    deletes any other payload, once it and its markers have expired and no unacked record predates that expiry
//
// A payload is stored before its record is published, renewed before the record is republished, and deleted after the record is
// acked. A crash can therefore leave an unused object, which is swept later, but never a record without its payload.
//
// # Parts
//
// Store is the storage interface. claimcheck/filestore, claimcheck/blobstore (memory, S3, GCS, Azure) and claimcheck/natsstore
// implement it, claimcheck/storetest is its conformance suite, and claimcheck/stores opens a store by URL. A Checkroom does
// everything else. It reads from several stores and writes to one, signs with Keys, and reports metrics to an Observer.
//
// # Memory
//
// Store and Open use a fixed buffer per stream, plus 32 bytes per MiB of payload. Range reads and comparisons (Payload.Same) use
// 1 MiB more. A sweep holds 8,192 names at a time. A Checkroom remembers the MACs of up to 8,192 payloads that it stored (less
// than 2 MiB), and caches up to Config.Keep bytes of payloads.
//
// # Goroutines
//
// Watch and Sweep run in the caller's goroutine. Streaming a payload that may exceed 128 KiB starts a reading and a hashing
// goroutine (readahead), or only a hashing goroutine if the payload will be cached (parallelHasher). Store waits for them before
// it returns, and so does Close on a reader from Open. An Upload runs its put in a goroutine, which End waits for.
//
// # Decisions
//
//   - We store SHA-256's intermediate state after each block of a payload. A reader can then verify a single block, by hashing it from the
//     previous state and comparing the result with the next.
//   - A process verifies the payloads that it stored itself with a MAC, which is faster than SHA-256. Nobody can forge the MAC, because its
//     key never leaves the process. Links, ranges, processors without AES instructions and strict FIPS 140 mode use SHA-256.
//   - A claim leaves the process only after its object is in the store: see Upload.
//   - Extending a payload's lifetime writes a marker object. We do that only when less than half of the TTL is left, so most payloads cost
//     one put and one delete. A put may take at most half of the TTL, or the payload could expire before its record is published.
//   - Claims do not cross namespaces, so all readers of an object are in one namespace. Claims are signed with an HMAC, because
//     dispatchers both sign and verify them.
//   - A link serves one range per request, because each range costs a block. It sets Content-Security-Policy: sandbox, because
//     payloads are untrusted.
//   - To detect an unchanged answer, Store compares it block by block with the input's trailer before writing anything.
//   - After a switch to a new store, the old store's folder is never recreated. Its volume may just be unmounted, and an empty folder would
//     make its payloads count as lost.
//   - Payloads and markers in a folder are synced only if the log is equally durable. Otherwise a sync would cost time and
//     protect nothing.
package claimcheck
