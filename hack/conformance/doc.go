// Package conformance checks package sequence against Knative itself. It runs the resource constructors, defaults and validation
// of knative.dev/eventing v0.50.0, and our own, on many generated objects, and compares the results. It is a separate module, so
// that Knative's dependencies stay out of the main one:
//
//	cd hack/conformance && go test ./...
//
//	generated v1.Sequence ---> Knative: SetDefaults, Validate, NewSubscription ... --+
//	        |                                                                        | equal?
//	        +---> sequence.Sequence ---> Expand -------------------------------------+
//
// It also checks on a real broker that kafkabackend and the CloudEvents SDK's Kafka client can read each other's records. The
// tests in openapi check the requests of workflows with a third-party validator.
package conformance
