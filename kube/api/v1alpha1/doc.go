// Package v1alpha1 is the API group messaging.sidestep.dev/v1alpha1: the kinds SidestepChannel and
// SidestepWorkflow, as users write them and as Knative's controllers read them.
//
//	user, Sequence, Channel ----> spec.delivery, ordering, shortCircuit
//	subscription controller ----> spec.subscribers --+
//	                                                 v
//	                              our controller: logs, groups, Service
//	                                                 |
//	status: address, subscribers, conditions <-------+
//	        backend, positions ------------> dispatchers: the table
//
// The CRDs are config/100-*.yaml; a test holds them and the types together.
//
// +kubebuilder:object:generate=true
// +groupName=messaging.sidestep.dev
package v1alpha1

//go:generate go run sigs.k8s.io/controller-tools/cmd/controller-gen@v0.20.1 object paths=.
