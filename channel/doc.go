// Package channel moves events: the Dispatcher runs the Table of channels and subscriptions. It is an engine with subsystems around it.
// This package has their released names, wires them together (dispatcher.go), and decides nothing.
//
//	internal/workflows  a workflow as a kind of step: its activations, calls and logins
//	internal/recording  history's entries, and lifecycle events
//	internal/runs       finding and cancelling runs
//	internal/waits      joins, late answers and mailboxes: one way to wait for something from outside
//	internal/limits     limits by key: whose call is next
//	internal/engine     fetch, call, retry, order, store, settle
//
// Each imports only packages below it in this list, and has a doc.go. A subsystem lists the stores that it uses in its Deps, and
// declares small interfaces for the rest. It never gets the engine or the Dispatcher as a whole.
//
// # Where to look
//
//   - A plain event, from ingress/handler.go on, and where a step's 503 leads: internal/engine/doc.go.
//   - Where a late answer meets its event or its run: internal/waits/doc.go.
//   - A new kind of step is a function, and one entry in Dispatcher.hooks; localkind_test.go is a whole example. flow/kind.go may
//     allow it short cuts. For users to write it in YAML, sequence/manifest and kube/watch have to set Subscription.Builtin; their
//     files workflow.go do the like for Subscription.Workflow.
//   - A new question before each leg is one entry in Dispatcher.hooks, too.
//
// The engine and the subsystems use these packages, which know neither:
//
//	flow      the table, its steps and chains, and the headers of a record
//	payload   where large data is, and the holds that keep it from being deleted
//	letters   dead letters and delivered events: list, redrive, drop, replay
//	sidelog   the names of side logs, how they are made and found, and backlogs
//	callers   requests that wait for a flow's answer
//	join      the journal of a join
//	shadow    a second service whose answers are compared with a step's
//	backend   the seam to the brokers. A new backend implements backend.Backend, and passes backend/backendtest.
//
// # Words
//
// Most words mean what they do in Knative, Kafka or Temporal. These are our own, or narrower here:
//
//   - accepted: the event is stored, and its sender has been told so. From here on it is never lost.
//   - run: everything that follows from one accepted event. Its name is that event's source and id; its entry is our own id for it.
//   - activation: the work of a workflow's run between two waits. Signals, which are answers and events, wait in its mailbox.
//   - delivered: a step has answered with success. done: no step is left to get the event.
//   - redriven: a dead letter was sent to its step again. A delivered event that is sent again is replayed.
//   - dropped: deleted undelivered, by a command or a limit. An event that is deleted for its age has expired.
//   - removed: a channel, flow or step that its owner has deleted. It stays in the table while its waiting events drain.
//   - side log: a log beside the channel's log, for one step's waiting events, dead letters or delivered events.
//   - part: an event that a join waits for. lease: the right to end that wait.
//   - claim: the signed name of a payload; a reference is its URL.
//   - intent: a note that is stored before an unrepeatable call, so that nobody sends that attempt again.
//   - late answer: one that comes after the step's 202, to a URL called its link. caller: a sender that waits for a flow's answer.
//
// Released names keep older words. Kept: a dead letter in the store. Set-aside: waiting in a side log. Spill: stored in the middle
// of a chain. Retain: stored for a replay. Held: events of a removed flow that wait for a decision. Room: capacity, or the payload
// store. Way: the flow version that an event follows. Place: a log's backend. Subscription.Part: a step's position in its flow.
// join.Claim: a lease. join.LetterRole: an event as a signal. join.Late: a part after its join has ended. The Cause Late: a timeout.
package channel
