// Package flowmodel says what a flow means, so that tests can hold the engine to it. Only tests import it.
//
//	seed --> a tree of flows --+--> meaning.go: a sequential interpreter ---------------> the calls, replies and answers
//	                           '--> YAML --> a System, which is killed and edited --> steps.go --> must be the same
//
// The steps behave as careful users' do: they answer under new ids, and act once for each Idempotency-Key. So a call that
// comes again with another key shows as a second effect, and a key that two calls share shows as a missing one.
//
// The model speaks only YAML and HTTP. A System is the engine in simulated time, or real processes on a real broker.
package flowmodel
