// Package engine moves a plain event: it fetches, calls, retries, orders, stores and settles. Package channel has the words.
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
// # Where to look
//
// A plain hop, from the request to the settled record:
//
//	publish.go   stores the event
//	runner.go    fetches its record, within the window and the memory budget
//	task.go      takes the record (input.go) through its legs, and settles it
//	checks.go    lists what is asked before each leg
//	deliver.go   calls the step with its Idempotency-Key (keys.go), and stores its answer for the next one
//	retry.go     decides whether there is another attempt, and when
//	route.go     decides which leg follows each outcome (outcome.go)
//	waiting.go   has the event wait, in memory or in a side log, whose runners readers.go starts
//	letters.go   makes a dead letter, and retains a delivered event
//	observe.go   tells the Observer and the Tracer; recorder.go tells history
//
// So a step's 503 takes this way: sender.send gets it, LegState.AfterAttempt counts it and sets the pause, and route stores the
// event if it was in mid-chain. On the next leg LegState.BeforeAttempt has the event wait (task.leaveWindow), or gives up
// (task.afterFailure).
//
// The other files are entered only where their case applies:
//
//   - the events of one key in order: order.go, orderreading.go, keyqueue.go
//   - steps that share a pod, and a pod that dies in mid-chain: pods.go
//   - a Broker: broker.go, brokercycles.go. A Trigger's filter is compiled by package filter, put into Channel.Trigger by kube/watch
//     or sequence/manifest, and applied by flow.Broker.Wanted before the event is stored.
//   - a large answer that the next step reads while it comes: relay.go
//   - a chain that begins while its event is being stored: headstart.go
//   - an event that is posted twice: repeats.go, names.go
//   - a call that is made at most once: intents.go
//   - the answer for a caller: caller.go, and pendinganswers.go while the payload store is away;
//     a flow as a step of another one: nested.go
//   - a paused step: pause.go; an edited flow: edited.go, by flow/way.go and package lineage;
//     a deleted flow: checkStep in checks.go, and internal/dispatcher/remover
//   - settings and quotas that change while events flow: tune.go; reports for operators: status.go
//   - a panic: contain.go; a flow that is most likely a mistake, or a payload store that is away: warnings.go
//   - memory that grows while a task works: memoryshares.go; going back to a release without side logs: rollback.go
//
// # Subsystems
//
// The engine imports no subsystem, and runs without them. hooks.go lists what it asks of them. They get some of its stores
// (engine.go), narrow views of a task (taskviews.go), and a side log to read by themselves (inbox.go).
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
// attempt of a chain; Tables.Observed is the oldest one held. A record that waits, for any reason, holds none,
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
package engine
