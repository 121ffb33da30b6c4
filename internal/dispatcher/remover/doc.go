// Package remover decides when the logs of removed channels can be deleted, and deletes them. Both internal/standalone and the
// cluster controller (kube/reconcile) use it.
//
//	State    tracks a channel or subscription from its creation to its deletion
//	Flows    groups removed channels, so that a deleted flow is drained, held and deleted as a unit
//	Events   finds a flow's unfinished events, including those in the nested flows that it has called
//	Delete   blocks writes to a log, counts its events, and deletes it only if there are none
//
// Before Delete checks that a log is empty, it blocks all writes to the log, even from processes that do not know of the removal.
// A blocked write loses no event, because the event stays in the log that it was read from.
package remover
