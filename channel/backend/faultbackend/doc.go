// Package faultbackend wraps a backend and injects faults according to a plan. For example, the nth publish fails or is stored
// without confirmation, an ack is lost, or a record arrives twice. Tests use it to run the engine against misbehaving brokers,
// and to check that backendtest detects such faults.
//
//	caller --> Backend -- Plan(Call{Publish, n: 7, ...}) = Fault --> inner backend
//	               |         Fail              nothing reaches the inner one; an error
//	               |         LoseConfirmation  it is done; an error all the same
//	               |         Drop              nothing is done; success all the same
//	               |         Duplicate         it is done twice
//	               \-- Calls, Faults           Delay, with any of them, comes first
//
// A plan is deterministic: the fault of a call depends on its operation and on how many calls of
// that operation there were before, not on time. The package has no goroutine and no clock of its
// own, and so also works inside testing/synctest bubbles.
package faultbackend
