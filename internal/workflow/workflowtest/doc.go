// Package workflowtest runs the files of package testfile against their workflows, in simulated time and in one goroutine.
//
//	file.go    loads a file and its workflows, as a dispatcher would
//	world.go   the clock of a case, its servers and its Broker
//	run.go     stands for a stint and a mailbox; the calls and their retries are channel.DryRun's
//	expect.go  compares what has happened with what is expected; compare.go names the differences
//	report.go  for people, and as JUnit XML
//
// A test draws cases at random, and compares their results with those of a real dispatcher.
package workflowtest
