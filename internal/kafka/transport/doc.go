// Package transport talks to the brokers of a Kafka cluster: it connects and logs in, finds leaders
// and coordinators, and stores and fetches records. Packages kafkabackend and kafkastream give topics
// and records their meaning.
//
//	Cluster ---> Broker ---> 4 connections for short requests
//	   |            |------> producer: batches the waiting records, with up to 2 requests in flight
//	   |            '------> Fetcher: long polls for all partitions at once, in 6 parallel loops (lanes)
//	   '---> metadata: which broker leads a partition, or coordinates a consumer group
//
//	TopicReader continuously reads a single-partition topic, in order
//
// # Why there is a transport of our own
//
// Thousands of logs share the connections of one process, and any of them may get a record after hours of idleness. Existing Go
// clients are designed for a few busy topics:
//
//   - franz-go keeps one fetch request in flight per broker. A partition that becomes ready meanwhile (its log is new, or its
//     subscription has capacity again) waits up to 5 s for that request to end. A shorter wait would poll thousands of idle
//     partitions constantly. Here the partition uses the next free lane, one of several parallel fetch loops.
//   - The Reader, Writer and ConsumerGroup of segmentio/kafka-go each serve one topic or group, or wait for timers. Its Transport
//     opens a connection for each concurrent request, and polls the metadata of all topics.
//
// So this package uses only the request types from kafka-go's "protocol" package, and decides itself when to send them. It also encodes and
// decodes record batches itself (batch.go), because kafka-go copies each record several times, and hides a batch's last offset.
//
// # Goroutines
//
// All goroutines are started through the Goroutines passed to New, and stop when the Cluster's context ends:
//
//	lane.work         a fetch loop: sends long polls, and passes the records to the readers
//	producer.work     runs while records wait to be stored
//	Batcher.loop      sends queued lookups of topics and offsets
//	TopicReader.Run   is run by the TopicReader's owner
//
// Errors wrap the errors of package backend. Callbacks are never called with a lock of this package held.
package transport
