// Package channel is the engine: the Dispatcher moves events by the Table of channels and subscriptions.
//
//	 ingress                                        one View of the Table, held
//	    |  Publish                                  by each publish and each leg
//	    v
//	[ log of channel 0 ] --> runner --> task --- ToStep ---> step 0
//	    ^                   (window,      |                     | answer
//	    |                    budget,      |<--------------------+
//	    |                    key order)   |
//	    |                                 |  the hop may skip the store:
//	    |                                 +--- ToStep ---> step 1 (short-circuited)
//	    |                                 |                     | answer
//	    |                                 |<--------------------+
//	    |                                 |  steps that share a pod run there:
//	    |                                 +--- Pods.Run ---> steps 2, 3, 4
//	    |                                 |                     | the last answer, or
//	    |                                 |<--------------------+ the event for k, and why
//	    |                                 |  it may not, or this was the last:
//	    |                                 +--- ToReply --> [ log of channel 2 ], or a URL
//	    |                                 |  step k failed in mid-chain:
//	    |                                 +--- ToSpill --> [ log of channel k ]
//	    |                                 |  failed for good at the head:
//	    |                                 +--- ToDeadLetter --> sink
//	    |                                 |
//	    +----- Ack: settled <-------------+  the outcome is safe
//
// An event is stored once, where it enters. Its record is settled only when the chain of steps it
// started has reached the next durable point; the hops in between need no store, since the record
// comes back if the process dies. The short circuit has no error handling of its own: trouble at
// step k stores the event entering k in k's channel, with the attempts so far, and the one piece of
// code that retries, orders and dead-letters goes on from there.
//
// An event that has to wait for more than a moment is stored in a side log of its subscription,
// read again when it is due, and holds up nothing meanwhile. A dead letter without a sink is kept
// in another side log.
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
//   - late: an answer that comes after the step's 202; the link is the URL that takes it.
//   - calls: a step calls its URL, or a nested flow. A caller is a sender that waits for the flow's answer.
//
// Released names keep older words, with one meaning each. Kept: a dead letter in the store. Set-aside: waiting in
// a side log. Spill: stored in the middle of a chain. Retain: delivered events stored for a replay. Held: events of
// a removed flow that wait for a decision. Place: the backend that a log is on. Subscription.Part: a step's position in
// its flow. join.Claim: the right to end a wait. join.Late: a part after its whole. The Cause Late: a timeout.
//
// # Where to look
//
// A plain hop, from the request to the settled record, is in these files:
//
//	ingress/handler.go  reads the request
//	publish.go          stores the event
//	runner.go           fetches its record, within the window and the memory budget
//	task.go             takes the record through its legs, and settles it
//	route.go            decides which leg follows each outcome (outcome.go)
//	deliver.go          calls the step, and stores its answer for the next one
//	keys.go             makes the call's Idempotency-Key, of the run (flow/run.go) and the step (flow/identity.go)
//	retry.go            decides whether there is another attempt, and when
//	observe.go          tells the Observer and the Tracer
//	flow/kind.go        says which short cuts each kind of step allows; kinds.go lists their work
//	payload/codec.go    converts between events and records
//
// The other files are entered only where their case applies:
//
//   - an event that waits, in memory or in a side log: waiting.go; the runners of side logs and partitions: readers.go
//   - the events of one key in order: order.go, orderreading.go
//   - a dead letter, and a delivered event that is retained: letters.go
//   - steps that share a pod, and a pod that dies in mid-chain: pods.go
//   - a Broker: broker.go. A Trigger's filter is compiled by package filter, put into Channel.Trigger by kube/watch
//     or sequence/manifest, and applied by flow.Broker.Wanted before the event is stored.
//   - a large answer that the next step reads while it comes: relay.go
//   - a chain that begins while its event is being stored: headstart.go
//   - an event that is posted twice: repeats.go; a scheduled run that several dispatchers start: schedule.go
//   - the answer for a caller: caller.go; a flow as a step of another one: nested.go
//   - a join: joining.go for its parts, joined.go for its result, joinleader.go for the process that has its journal,
//     joinedits.go for parts that an edit moves, joinremoved.go for those of a removed join;
//     a step that answers late: lateanswers.go; its link: answerlinks.go, inboxindex.go, firstanswer.go;
//     callers and links of a removed flow's dropped events: dropnotice.go
//   - a workflow: workflow.go for its run, workflowtasks.go for where it stands, workflowcalls.go for its effects, workflowhttp.go for plain HTTP;
//     workflowlogins.go for secrets and tokens, workflownewest.go for a dead run's corrected definition;
//     workflowturns.go for its computing, workflowmemory.go for its memory, workflowdeaths.go for a run that ends the process;
//     workflowwaits.go for its mailbox, with workflowevents.go and workflowanswers.go; the language is internal/engine/workflow
//   - finding runs: runs.go, storedrun.go; a cancelled run: cancel.go, marks.go
//   - a paused step: pause.go; an edited flow: edited.go, by flow/way.go and internal/lineage;
//     a deleted flow: do in task.go, internal/process/lifecycle and internal/process/remover
//   - settings and quotas that change while events flow: tune.go; reports for operators: status.go
//   - a panic: contain.go; a flow that is most likely a mistake: traps.go
//   - the way back to an older release: rollback.go
//
// The engine uses these packages, which do not know it:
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
// # Goroutines
//
// Each subscription with something to receive has a goroutine that fetches (runner.run; started by Apply
// and by backend.Rester, ends when there is nothing more), and another for each of its side logs with a
// record that is due soon. Each record in flight has one (task.run, at most Config.Window for each log;
// awaited by the runner). On a backend whose subscriptions do not rest, the fetching goroutines stay
// until the subscription leaves the table. On a backend with side logs, sidelog.Logs.Run looks for side
// logs that other processes made, and letters.Store.Run looks after the room of dead letters. Close awaits all.
//
// # Tables
//
// Apply replaces the whole table. Code that works from a table holds its View, for a publish or for one
// attempt of a chain; Observed is the oldest one held. A record that waits, for any reason, holds none,
// and neither does a call whose answer goes to a Broker: that is for the Triggers that there are by then.
//
// # Decisions
//
//   - Waiting: a record can be up to its side log's longest pause late, behind a record that is due later. Side logs
//     stay until their subscription is deleted. Records that wait for the backend stay in memory, in a quarter of the
//     window at most.
//   - Order: numbers are the order of a key, not positions in the side log. A crash can store an event there twice,
//     one after the other. If a dead letter's sink is down, the later events of its key wait too. While a release
//     without side logs leads, new events overtake waiting ones.
//   - A rollback moves waiting events to new logs, since the channel's other subscriptions would get them again from
//     its own log.
package channel
