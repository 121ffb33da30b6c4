// Package replay runs one captured event through its flow again, on this machine, and reports the outcome.
//
//	file --> capture.Read -------> the event --HTTP--> entry --> the step that failed --> ...
//	    '--> manifest.LoadCapture --> table --> amend.go: no retries, and no calls to remote steps
//	                                                  |
//	         the hops, dead letters and steps of a process of its own --> report.go
//
// A replay uses a temporary data folder and free ports. It sends nothing to other machines unless Config.Remote is set.
//
// Run starts one goroutine for standalone.Run, and waits for it.
package replay
