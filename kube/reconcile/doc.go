// Package reconcile is the controller: it brings about the spec of each SidestepChannel, and
// reports the actual state in its status.
//
//	SidestepChannel --> Reconcile
//	                      |-- positions (pure): which groups there are to be
//	                      |-- backend.Admin: EnsureLog, EnsureGroup, DeleteGroup
//	                      |-- service, addresses (pure): how it is reached
//	                      |-- sink: where its dead letters go
//	                      |-- Dispatchers: whether every dispatcher knows it
//	                      |-- move: a step of the log to the backend that it belongs on
//	                      |-- formats, template: settings that Knative does not hand on
//	                      '-- status: written here alone, once or twice
//
//	config-sidestep --> System --> sidestep-state: the configuration in effect, for everybody,
//	                               and the inventory, by which restored flows find their groups (restore.go)
//
// # In which order
//
// A group is named in status.positions before it is made, and its Position becomes
// Active once it is there: from then on dispatchers deliver to it. The
// subscription is ready when all of them do. Removal is the way back: a
// subscription that has left spec.subscribers is drained, then held for a grace
// period, since Knative's controller loses an update now and then and puts it back;
// then its group is deleted. A channel that is deleted takes nothing more, is
// drained once nothing leads to it any more, leaves the tables, and then the
// backend, behind a fence (internal/dispatcher/remover). A deleted flow drains and is held as a whole: wholeflows.go.
//
// # Goroutines
//
// The manager's workers, Dispatchers.Start, and System.Start with a sweeper of payloads.
//
// # Decisions
//
//   - A position keeps its subscription's last spec, so a removed step drains as it was, also if the controller was
//     down when it left.
//   - A new channel takes two writes of its status, so that no dispatcher subscribes to a group that does not exist
//     yet.
//   - The default of shortCircuit is in the status: a default in the schema would be filled into existing objects,
//     and would hide config-sidestep.
//   - Knative leaves delivery.format out of spec.subscribers, so it is read from the Subscription.
//   - Before each step of a move the channel is read past the cache: an old copy could make a removed log again.
//   - The controller sweeps payloads, as it knows all groups, also held ones. A second group is made only after every
//     dispatcher has stopped deleting payloads early.
//   - Steps begin early only once every dispatcher has said that it knows how: an older one would run them again.
//   - Dispatchers do not restart for a setting by themselves: an operator may want to choose the time.
//   - A rollback ends only when no event was set aside since its last look, as both releases run side by side. A
//     newer release deletes the channels waiting-<hash> once they are empty and an hour old; an older one leaves
//     them.
package reconcile
