// Package standalone runs a whole channel in one process, from YAML files. It does the work of a
// cluster's controller, API server and dispatcher.
//
//	YAML files, read at startup and after each edit
//	  |
//	  v
//	manifest.Load --+--> routing table --> reconciler --+--> saves the UIDs, the table and the drain deadlines in state.json
//	                |                                   +--> creates logs and consumer groups on the backend
//	                |                                   '--> gives the table to the dispatcher (Dispatcher.Apply)
//	                '--> LocalPods and routing settings --> Replica.SetPods
//
// The engine, its servers and their shutdown order come from internal/dispatcher/replica. Backends are opened by
// internal/dispatcher/backends and payload stores by internal/dispatcher/payloadstores, just as on a cluster.
//
// A caller can set Config.Flow to run a flow without files. Package replay uses this to run a single event.
//
// # Startup
//
// replica.Opening serves the admin address throughout startup, while the backends are opened, the embedded server reads its log,
// and the first table is applied. Replica.Serve then starts to accept events.
//
// # Removal
//
// An object that was removed from the files drains first. A channel stays for as long as an event may need it, so the channels of
// a flow are deleted together. If events remain after dispatch.drainOnDelete, the flow is held (stored, but not delivered) until
// it is back in the files, an operator delivers or drops its events (held.go), or the process starts with Config.DiscardRemoved.
// A channel that was removed from a live flow drains until it is empty. internal/dispatcher/remover decides on each transition,
// removal.go carries it out, and the deadlines in state.json encode the state of each removal. If a subscription is removed from
// a channel that stays, its remaining events move to a log of their own (leftovers.go).
//
// # Goroutines
//
// Run starts and awaits the replica's goroutines, the reconciler, the loop that moves logs between backends, the payload sweeper
// and the file watcher. The reconciler deletes drained objects. It also moves the remaining events of removed subscriptions, with
// one goroutine per subscription.
//
// # Decisions
//
//   - state.json stores the UIDs by kind, namespace and name. Consumer groups are named by UID, so an object that keeps its name
//     keeps its position in the log. Changes are written to the file first, so a crash cannot lose a group's name. A kernel file
//     lock restricts --data to one process at a time.
//   - A copy of the state is stored next to the embedded server's log, which is useless without it. On an external broker, a copy
//     without keys is stored in an ordered log. Such a log has one reader at a time, which reveals whether the copy's owner still
//     runs. Other clients can write to that log, so only valid entries are used.
//   - Processes that share a key derive the same UIDs, and know nothing else of each other. When a log or group is removed from a
//     process's files, that process blocks writes and deletes it. A process whose files still name it creates it again (repair.go). A move
//     between backends leaves a marker, so that the logs are not recreated on the old backend (sharedmove.go).
//   - Each edit is read at once, and only the newest is applied. Flows remember the skipped versions (unapplied.go).
//   - An empty file changes nothing, because the shell empties it first in "kustomize build > flow.yaml". Paths are resolved
//     again after each change, because a mounted ConfigMap is a symlink to a symlink.
//   - If spec.ordering has changed at startup, the old ordering is used: a process that refused to start would deliver nothing.
//   - Startup has no time limit while it makes progress. After a kill the embedded server reads its whole log, which takes about
//     2 s for a million records and cannot be interrupted.
//   - A held channel is stored as draining until the year 9999, so an older release continues to deliver its events. The
//     channel's backend stays open, and its payloads are not deleted.
package standalone
