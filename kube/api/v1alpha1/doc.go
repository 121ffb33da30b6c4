// Package v1alpha1 defines the API group messaging.sidestep.dev/v1alpha1, with the kinds SidestepChannel, SidestepWorkflow,
// SidestepSource and SidestepSink.
//
//	user, Sequence, Channel ----> spec.delivery, ordering, shortCircuit
//	subscription controller ----> spec.subscribers --+
//	                                                 v
//	                              our controller: logs, groups, Service
//	                                                 |
//	status: address, subscribers, conditions <-------+
//	        backend, positions ------------> dispatchers: the table
//
// The CRDs in config/100-*.yaml are not generated. A test checks that they match these types.
//
// +kubebuilder:object:generate=true
// +groupName=messaging.sidestep.dev
package v1alpha1

//go:generate go run sigs.k8s.io/controller-tools/cmd/controller-gen@v0.23.0 object paths=.
