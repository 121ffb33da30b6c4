// Package e2etest tests Sidestep on a real cluster with Knative Eventing, while its pods are killed, evicted and replaced under
// load. The tests are skipped unless SIDESTEP_E2E is set. hack/e2e boots a cluster, installs everything and runs them.
//
//	test --> API server (objects; reports of the actors through its proxy)
//	  |
//	  '-- kills pods
//
//	client --> channel --> step --> channel --> step ... --> collector
//	(actor)    `----------- dispatchers -----------'          (actor)
//
// Every part of a flow is a pod that runs the actor program, so the cluster never has to connect to the test machine. If Sidestep
// runs in Istio, these pods do too, with STRICT mutual TLS.
//
// The tests of hack/test-store are the exception: they destroy their cluster, so their services run in the test (site_test.go).
// The test of the channel's tutorial runs Kafka on the test machine, too.
package e2etest
