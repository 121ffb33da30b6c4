// Package faultbackend wraps a backend and injects faults according to a plan. For example, the nth publish fails or is stored
// without confirmation, an ack is lost, or a record arrives twice. Tests use it to run the engine against misbehaving brokers,
// and to check that backendtest detects such faults.
//
//	caller --> Backend: asks the Plan for this call's Fault --> inner backend
//	             Fail              skips the call, and returns an error
//	             LoseConfirmation  makes the call, but returns an error
//	             Drop              skips the call, but reports success
//	             Duplicate         makes the call twice
//	             Fault.Delay       waits before any of these actions
//
// A plan is deterministic: the fault of a call depends on its operation and on how many calls of
// that operation there were before, not on time. The package has no goroutine and no clock of its
// own, and so also works inside testing/synctest bubbles.
package faultbackend
