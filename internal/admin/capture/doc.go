// Package capture is an event in a file, with its outcome and the flow that it went through: for a
// ticket, or to run it again elsewhere.
//
//	dead letter, hops --> Of -----------+--> Write --> ordinary YAML --> Read --> Capture
//	objects of the flow --> Flow -------'              (people edit it)      '--> sequence/manifest
//
// The file has a document of the kind Capture, and the objects of the flow as they would be
// applied. Possible secrets in addresses, texts and objects are left out (secrets.go); the event's
// data is there as it is.
//
// The run of a workflow becomes a case for "sidestep test" instead: testcase.go makes it of the run's history, testsecrets.go masks it,
// and testfile.go writes it.
package capture
