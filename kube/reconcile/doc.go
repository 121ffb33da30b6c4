// Package reconcile is the controller for SidestepChannels. It applies each channel's spec and reports the actual state in its
// status. Its Settings come from kube/internal/installation, the controller of Sidestep's own installation.
//
//	SidestepChannel --> Reconcile
//	                      |-- positions (pure): decides which consumer groups should exist
//	                      |-- backend.Admin: EnsureLog, EnsureGroup, DeleteGroup
//	                      |-- service, addresses (pure): build the channel's Service and URLs
//	                      |-- sink: resolves the dead letter sink
//	                      |-- dispatcherpoll: asks whether every dispatcher knows the channel
//	                      |-- move: advances the log's migration to another backend
//	                      |-- formats, template: read delivery.format; warn if the channel differs from its channelTemplate
//	                      '-- status: written only by this controller
//
// # Order of operations
//
// A position is an entry in status.positions that tracks one subscription's consumer group. It is written before the group is
// created, and becomes Active once the group exists. The subscription is ready when all dispatchers deliver to it.
//
// A subscription that is removed from spec.subscribers is drained first. Its group is deleted only after a grace period, because Knative's
// controller sometimes drops a subscription by mistake and restores it later. A deleted channel stops accepting events, and drains until it
// is empty and no other channel sends to it. The dispatchers then forget it. Finally we block all writes to its log and delete the log
// (internal/dispatcher/remover). The channels of a deleted flow drain together; see wholeflows.go.
//
// # Goroutines
//
// The manager runs its workers and Dispatchers.Start.
//
// # Decisions
//
//   - A position stores its subscription's last spec, so that a removed step drains with its old settings, even if the controller
//     was down when it was removed.
//   - A new channel's status is written twice, so that no dispatcher subscribes to a group that does not exist yet.
//   - The default for shortCircuit is stored in the status. A schema default would be filled into existing objects, and would
//     override config-sidestep.
//   - Knative leaves delivery.format out of spec.subscribers, so it is read from the Subscription.
//   - Each phase of a backend migration rereads the channel from the API server, because a stale copy could recreate a deleted log.
//   - The controller deletes unused payloads, because it knows all groups, including those of removed subscriptions. While a log has one
//     group, dispatchers may also delete a payload right after delivery. They must all stop that before a second group is created.
package reconcile
