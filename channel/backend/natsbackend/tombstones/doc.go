// Package tombstones removes false deletion markers from the files of a killed JetStream server before it restarts.
//
//	folder of a stream --> walk its blocks --> false tombstones? --> rewrite the affected blocks
//
// The server stores a stream's messages in files called blocks, and deletes a message by appending a tombstone. When nats-server
// 2.11.11, 2.12.1 or later removes a block that holds only tombstones, it writes a tombstone for the stream's last message, even
// if that message was not deleted. This has no effect until the server is killed and rebuilds its state from the files, which
// loses the message. See hack/nats-last-message for details.
package tombstones
