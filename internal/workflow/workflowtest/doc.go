// Package workflowtest runs the files of package testfile against their workflows, in simulated time and in one goroutine.
//
//	file.go    loads a file and its workflows, as a dispatcher would
//	world.go   the clock of a case, its servers and its Broker
//	run.go     simulates a run's activations and its mailbox; channel.DryRun handles calls and retries
//	expect.go  checks the results against the expectations; compare.go describes the differences
//	report.go  prints the results as text or as JUnit XML
//
// A test generates random cases and compares their results with those of a real dispatcher.
package workflowtest
