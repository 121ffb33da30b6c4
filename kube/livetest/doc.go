// Package livetest tests the controller and the dispatcher against a real API
// server, with real events. It has tests only, and they are skipped unless
// SIDESTEP_CLUSTER is set:
//
//	make test-cluster
//
//	test --> API server <--> controller (manager, in this process)
//	  |          ^                 | admin
//	  |          |                 v
//	  |          +------ watcher, replica <--> membackend
//	  '--> ingress ---------------'  '--> subscribers of the test
//
// The tests need only a control plane. Pod objects have no containers behind them; each test's dispatcher stands in for a pod.
package livetest
