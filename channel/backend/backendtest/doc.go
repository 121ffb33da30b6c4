// Package backendtest is the conformance suite for implementations of backend.Backend. Its tests, called properties, are
// independent of the broker.
//
//	Run --+-- together: one Harness, properties in parallel, each with its own logs
//	      |        property -- Connect -- backend A --\
//	      |                 -- Connect -- backend B ---+--> broker
//	      |                 -- Kill(A), Cut(B), Mend(B)
//	      +-- alone: a Harness for each property, one after the other
//	      |        property -- Connect ... Restart
//	      +-- at the end: check for leaked goroutines
//
// A backend runs the suite like this:
//
//	func TestConformance(t *testing.T) { backendtest.Run(t, newHarness) }
//	func BenchmarkBackend(b *testing.B) { backendtest.Benchmark(b, newHarness) }
//
// The suite waits with deadlines (Facts.Patience), never for a fixed time. To prove that a record is not delivered, it publishes
// a marker and checks that the marker arrives next. Where that is impossible, it watches for a short time, which may miss a bug
// but never fails a correct backend.
package backendtest
