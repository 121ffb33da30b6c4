// Package channel moves events: the Dispatcher runs the Table of channels and subscriptions. It is an engine with rooms around it.
// This package has their released names, wires them together (dispatcher.go), and decides nothing.
//
//	internal/workflows  a workflow as a kind of step: its stints, calls and logins
//	internal/recording  history's entries, and lifecycle events
//	internal/runs       finding and cancelling runs
//	internal/waits      joins, late answers and mailboxes: one way to wait for something from outside
//	internal/limits     limits by key: whose call is next
//	internal/engine     fetch, call, retry, order, store, settle
//
// Each imports only packages below it in this list, and has a doc.go. A room declares what it needs as an interface, and
// never gets a task or the Dispatcher.
//
// # Where to look
//
//   - A plain event, from ingress/handler.go on, and where a step's 503 leads: internal/engine/doc.go.
//   - Where a late answer meets its event or its run: internal/waits/doc.go.
//   - A new kind of step is a function, and one line in Dispatcher.rooms; localkind_test.go is a whole example. flow/kind.go may
//     allow it short cuts. For users to write it in YAML, sequence/manifest and kube/watch have to set Subscription.Builtin; their
//     files workflow.go do the like for Subscription.Workflow.
//   - A new question before each leg is one line in Dispatcher.rooms, too.
//
// The engine and the rooms use these packages, which know neither:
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
// Code, logs, metrics, commands, page and manual say these, and say nothing else for the same things:
//
//   - accepted: the event is stored, and its sender has been told so. From here on it is never lost.
//   - run: everything that follows from one accepted event. Its name is that event's source and id; its entry is ours.
//   - waiting: the event is stored for a step that does not have it yet. It is due at a time, or when its
//     turn comes; at a paused step, when somebody resumes that.
//   - attempt: one call of a step with an event. While it lasts, the event is at that step.
//   - delivered: the step has answered an attempt with success.
//   - done: no step is left that is to have the event. Its flow has ended for it.
//   - dead letter: an event that a step will not be called with again. It goes to the dead letter sink, or
//     stays in the store until somebody redrives or drops it.
//   - redriven: a dead letter was sent to its step once more. A delivered event that is sent again is replayed.
//   - dropped: deleted without having been delivered, by a command or a limit. An event that is
//     deleted for its age has expired.
//   - cancelled: an operator has ended the run. Its records are settled as they come from their logs.
//   - removed: a channel, flow or step that its owner has deleted. A channel or flow stays in the table while it
//     drains: its waiting events are still delivered. A step that its flow no longer has is left out.
//   - version: the steps that a flow had at some time. way: the version whose order an event follows.
//   - side log: a log beside the channel's log, for one step: for its waiting events, its dead
//     letters or its delivered events.
//   - part: an event that a join waits for. claim: the signed name of a payload; a reference is its URL.
//   - mail: the answers and events that wait for a workflow's run in its mailbox. A letter is always a dead letter.
//   - mark: the record in a join's journal which says that parts have gone on. lease: the right to end a wait.
//   - line: the calls that wait for one key of a limit. A limit's ticket is the right to make such a call.
//   - bid: how a record asks for a name that only one may have.
//   - intent: the note that is stored before an attempt at an unrepeatable call, so that nobody sends that attempt again.
//   - late: an answer that comes after the step's 202; the link is the URL that takes it.
//   - calls: a step calls its URL, or a nested flow. A caller is a sender that waits for the flow's answer.
//
// Released names keep older words, with one meaning each. Kept: a dead letter in the store. Set-aside: waiting in
// a side log. Spill: stored in the middle of a chain. Retain: delivered events stored for a replay. Held: events of
// a removed flow that wait for a decision. Place: the backend that a log is on. Subscription.Part: a step's position in
// its flow. join.Claim: a lease. join.LetterRole: an event as mail.
// join.Late: a part after its whole. The Cause Late: a timeout.
package channel
