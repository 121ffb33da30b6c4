// Package workflowtest runs the files of package testfile against their workflows, in simulated time and in one goroutine.
//
//	file.go    loads a file and its workflows, as a dispatcher would
//	world.go   simulates the clock, the servers and the Broker of a test case
//	run.go     advances a run, and queues its callbacks and events; channel.DryRun handles calls and retries
//	expect.go  checks the results against the expectations; compare.go describes the differences
//	report.go  prints the results as text or as JUnit XML
//
// To keep the simulation faithful, dispatcher_test.go runs random cases both here and on a real dispatcher.
package workflowtest
