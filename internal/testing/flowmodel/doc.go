// Package flowmodel is a reference model of flow semantics, against which tests check the engine. Only tests import it.
//
//	seed --> a tree of flows --+--> meaning.go: a sequential interpreter ---------------> the calls, replies and answers
//	                           '--> YAML --> a System, which is killed and edited --> steps.go --> must be the same
//
// The model's steps behave like well-written services: they reply with new event IDs, and act once per Idempotency-Key. A call
// that is repeated with a different key thus shows up as a duplicate effect, and a key shared by two calls as a missing effect.
//
// The model interacts only through YAML and HTTP. A System is either the engine in simulated time, or real processes on a real broker.
package flowmodel
