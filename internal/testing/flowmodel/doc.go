// Package flowmodel is a reference model of flow semantics, against which tests check the engine. Only tests import it.
//
//	seed --> random flows --+--> a sequential interpreter (meaning.go) --------------------> expected calls and results --+--> compare
//	                        '--> a System, with crashes and edits --> fake steps (steps.go) --> actual calls and results -'
//
// The model's steps behave like well-written services: they reply with new event IDs, and act once per Idempotency-Key. A call
// that is repeated with a different key thus shows up as a duplicate effect, and a key shared by two calls as a missing effect.
//
// The model interacts only through YAML and HTTP. A System is either the engine in simulated time, or real processes on a real broker.
package flowmodel
