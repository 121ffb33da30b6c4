// Package lead enforces a Service's concurrency limit across dispatchers. Each dispatcher can count only its own calls, so one is elected
// to make all calls to that Service.
//
//	Service --hash--> one of a few Leases --held by--> one dispatcher, which delivers
//	                                       others leave the events in their log
//
// A stopping dispatcher releases its Leases once nothing is in flight. If it crashes or cannot reach the API server, its Leases
// expire after LeaseFor, by which time it has stopped delivering.
//
// # Goroutines
//
// Run starts one goroutine per Lease when a Service first needs that Lease. The goroutines exit with Run.
package lead
