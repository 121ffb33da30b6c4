// Package sequence expands a Sequence, a Parallel or a Channel into the same channels and Subscriptions as Knative does, with the
// same names and wiring. It also expands Brokers and Triggers, and parses the values of their settings. It is pure: it reads no
// file, no YAML and no clock, and imports nothing that does.
//
//	Sequence pics                 SidestepChannel           Subscription
//	  steps:                        (= the address)
//	  - resize   ----Expand--->  pics-kn-sequence-0  <---  pics-kn-sequence-0: resize ---+
//	                                                                                     | reply
//	  - caption                  pics-kn-sequence-1  <---  pics-kn-sequence-1: caption <-+
//	                                                                     |
//	  reply: album                                          album <------+ reply
//
//	Parallel fork
//	  branches:              +--> fork-kn-parallel-filter-0: filter 0 --> fork-kn-parallel-0
//	  - filter, subscriber   |                                                  |
//	  - ...         fork-kn-parallel                            fork-kn-parallel-0: subscriber 0 --> reply
//	                         |
//	                         +--> fork-kn-parallel-filter-1: ...
//
// Names and wiring match the reconcilers of knative.dev/eventing v0.50.0; hack/conformance runs the
// two side by side.
//
// [Deliveries] merges a Subscription's delivery spec with its channel's, as Knative's subscription controller does. [NewGraph]
// finds the steps that have exactly one successor, and [Graph.Chain] links such steps into a chain.
//
// The package starts no goroutines, and all values are safe for concurrent reads. Functions never modify their arguments, but
// results may share pointers with the arguments.
package sequence
