// Package capture writes an event to a file, with its outcome and the flow that it went through. The file can be attached to a
// bug report or replayed elsewhere.
//
//	dead letter, delivery attempts --> Of() --+--> Write() --> editable YAML file --> Read() --> Capture
//	the flow's manifests --> Flow() ----------'                                   '--> package sequence/manifest
//
// The file holds one document of kind Capture, followed by the flow's objects, ready to apply. Possible secrets in addresses,
// texts and objects are masked (secrets.go), but the event's data is not.
//
// A workflow run becomes a case for "sidestep test" instead: testcase.go builds the case from the run's history, testsecrets.go
// masks it, and testfile.go writes it.
package capture
