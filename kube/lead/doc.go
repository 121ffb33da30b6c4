// Package lead elects one dispatcher to make all calls to a Service that has a rate or concurrency limit. Each dispatcher can count only
// its own calls, so several together could exceed the limit.
//
//	Service --hash--> one of a few Leases --held by--> the dispatcher that calls the Service
//	                                                   (other dispatchers leave its events in the log)
//
// A stopping dispatcher releases its Leases once nothing is in flight. If it crashes or cannot reach the API server, its Leases
// expire after LeaseFor, by which time it has stopped delivering.
//
// # Goroutines
//
// Run starts one goroutine per Lease when a Service first needs that Lease. The goroutines exit with Run.
package lead
