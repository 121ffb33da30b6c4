// Package replay runs one captured event through its flow again, on this machine, and reports the outcome.
//
//	capture file --+--> manifest.LoadCapture --> amend.go turns off retries and remote calls --> standalone.Run runs the flow
//	               '--> capture.Read --> the event is posted to that flow, at the step where it failed (if any)
//	                                       --> report.go prints the delivery attempts and dead letters
//
// A replay uses a temporary data folder and free ports. It sends nothing to other machines unless Config.Remote is set.
//
// Run starts one goroutine for standalone.Run, and waits for it.
package replay
