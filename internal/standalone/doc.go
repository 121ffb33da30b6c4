// Package standalone runs a whole channel in one process, from YAML files. It does the work of a
// cluster's controller, API server and dispatcher.
//
//	files -- manifest.Load --> Set -- Table --> reconciler -+--> backend: logs, groups
//	  ^                                            ^        +--> Dispatcher.Apply
//	  | fsnotify                                   |
//	  +-- watcher (edits apply while it runs) -----+ state.json: UIDs, the last table,
//	                                               | the removals
//	                                               +--> LocalPods, routing: Replica.SetPods
//
// The engine, its servers and the order of their end come from internal/dispatcher/replica, the backends are opened
// by internal/dispatcher/backends and payload stores by internal/dispatcher/payloadstores: a dispatcher of a cluster has the same.
//
// A Flow that a caller gives is run in place of files: package replay does so for one event.
//
// # The start
//
// replica.Opening serves the admin address from the beginning, while the backends are opened,
// the embedded server reads its log, and the first table is applied. Serve comes after.
//
// # Removal
//
// An object that was removed from the files drains first. A channel stays for as long as an event may need it, so a
// deleted flow goes as a whole. If events are left after dispatch.drainOnDelete, it is held until the files name it
// again, somebody decides (held.go), or a start with Config.DiscardRemoved. A position that a living flow has lost
// drains until it is empty. internal/dispatcher/remover decides, removal.go does it with internal/dispatcher/remover, and
// the deadlines in state.json say which state each removal has.
// Where only a subscription was removed, and its channel stays, its events are moved to a log of
// their own: leftovers.go.
//
// # Goroutines
//
// Run starts and awaits the replica's goroutines, and: the reconciler that deletes drained
// removals, with one for each subscription whose leftovers it moves, brokers that move logs, the
// sweeper of payloads, and the watcher of the files.
//
// # Decisions
//
//   - state.json has the UIDs, by kind, namespace and name. They name the groups, so an object that keeps its name
//     keeps its position. A change is written there first, so no crash forgets the name of a group. One process at a
//     time has --data, by a lock of the kernel.
//   - The state has a copy beside the embedded server's log, which is of no use without it. On an external broker a
//     copy without keys is in an ordered log, whose single reader shows whether the writer has ended. Others can
//     write there, so only the sound entries of a copy are used.
//   - Processes with a common key derive the same UIDs, and know nothing else of each other. Each process removes the
//     logs and groups that its own files have lost, behind a fence, and makes again the logs and groups that its files
//     still name (repair.go). A move between backends leaves a tombstone, which stops that (sharedmove.go).
//   - Each edit is read at once, and only the newest is applied. Flows remember the versions between (unapplied.go).
//   - An empty file changes nothing, because the shell empties it first in "kustomize build > flow.yaml". Paths are
//     followed anew after each change: a mounted ConfigMap is a link to a link.
//   - A start with another spec.ordering goes on with the old one, since a process that does not start delivers
//     nothing.
//   - A start has no time limit while it makes progress. After a kill the embedded server reads its whole log, about
//     2 s for a million records, and cannot be interrupted.
//   - A held channel drains until the year 9999, so an older program goes on delivering it. It keeps its backend open
//     and its payloads.
package standalone
