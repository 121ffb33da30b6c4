// Package store provides raw JetStream baselines: an embedded server with file storage, and minimal code on top of it.
//
//	Loop      POST / -> publish step.1 -> 202
//	          consume step.i -> POST step i -> publish its answer to step.i+1 -> ack
//	Ingress   POST / -> publish -> 202
//	Publish   64 goroutines: publish asynchronously, wait for the ack, again
//	Serve     the server alone, on loopback TCP
//
// Storage uses JetStream's defaults: files, synced every two minutes.
//
// Besides the goroutines of the server and client, Loop runs one per record in flight (at most window), and Publish runs one per
// client and waits for them.
package store
