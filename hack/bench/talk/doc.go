// Command talk compares ways to run five steps on a cluster, with payloads of 1 KiB to 512 MiB. The steps are plain Services or
// Knative Services. They call each other directly, or form a Sequence over InMemoryChannel or Sidestep. The command writes a
// section of hack/bench/RESULTS.md, and its charts. It writes a different section if Sidestep runs in Istio (mesh.go), or if
// config/serving/autoscalers.yaml is applied (autoscalers.go). A further section has flows whose steps start from zero (zero.go).
//
//	this process --> kubectl: makes the objects, and has the client send a round
//
//	client --> step 1 --> step 2 --> step 3 --> step 4 --> step 5 --> client    one calls the next
//	client --> channel --> step 1 --> channel --> step 2 ... step 5 --> client  a Sequence
//
// The steps and the client are pods that run this program. A step reads the whole event. It then sends on, or replies with, an
// event of the same size that includes the step's timestamps. The cluster must have a single node, so that all pods share one
// clock.
//
// Only the HTTP servers start goroutines.
package main
