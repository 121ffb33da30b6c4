// Package remover deletes the logs of removed channels, for processes that run files (internal/standalone) and for
// the controller of a cluster (kube/reconcile). Package lifecycle decides when.
//
//	Flows    which removed channels belong together: a deleted flow drains, is held and goes as a whole
//	Events   which events a flow has left, also in the inner flows that it has called
//	Delete   fences a log, counts its events, and deletes it only if there are none
//
// The fence holds in every process, so no process needs to know of the removal: its publish fails, and the event
// stays in the record that it came from.
package remover
