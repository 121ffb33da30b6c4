// Command talk compares the ways to run five steps on a cluster: Services that call each other, Knative
// Services that do, and a Sequence over either, with InMemoryChannel and with Sidestep, for payloads of
// 1 KiB to 512 MiB. It writes a section of hack/bench/RESULTS.md, and its charts. Where Sidestep is in Istio it
// measures within the mesh, and writes another section: see mesh.go. It writes a third with
// config/serving/autoscalers.yaml: see autoscalers.go.
//
//	this process --> kubectl: makes the objects, and has the client send a round
//
//	client --> step 1 --> step 2 --> step 3 --> step 4 --> step 5 --> client    one calls the next
//	client --> channel --> step 1 --> channel --> step 2 ... step 5 --> client  a Sequence
//
// Each step is a pod of this program, and so is the client. A step reads all of an event, and then
// sends or answers one as large, with the times when it did so. The node's clock is one for all of
// them: there has to be one node.
//
// Goroutines: those of HTTP servers.
package main
