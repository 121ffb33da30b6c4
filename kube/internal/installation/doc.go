// Package installation is the controller of Sidestep's own installation. It applies config-sidestep, rotates shared keys, scales the
// dispatchers, and handles rollback and uninstallation. The controller of channels, kube/reconcile, reads its Settings.
//
//	config-sidestep --> System --> sidestep-state: the configuration in effect for all processes,
//	                               and the list of consumer groups, for flows restored from a backup (inventory.go)
//
// # Goroutines
//
// The manager runs Scaler.Start, Uninstall.Start, and System.Start, which includes the payload sweeper.
//
// # Decisions
//
//   - Calling a step before its event is stored stays off until every dispatcher supports it. An older one would call the step again.
//   - Dispatchers do not restart themselves to apply a setting, because an operator may want to choose the time.
//   - A rollback moves waiting events to temporary channels named waiting-<hash>. Dispatchers keep running meanwhile, so it repeats until
//     it finds no more events. This release deletes those channels once they are empty and an hour old; an older release leaves them.
package installation
