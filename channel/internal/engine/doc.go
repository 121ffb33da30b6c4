// Package engine fetches, delivers, retries, orders, stores and acks events. See package channel for a glossary.
//
//	 ingress                                        each publish and each leg uses one
//	    |  Publish                                  snapshot (View) of the routing table
//	    v
//	[ log of channel 0 ] --> runner --> task --- ToStep ---> step 0
//	    ^             (in-flight limit,   |                     | answer
//	    |              memory budget,     |<--------------------+
//	    |              per-key order)     |
//	    |                                 |  if the answer need not be stored:
//	    |                                 +--- ToStep ---> step 1 (short-circuited)
//	    |                                 |                     | answer
//	    |                                 |<--------------------+
//	    |                                 |  steps that share a pod run there:
//	    |                                 +--- Pods.Run ---> steps 2, 3, 4
//	    |                                 |                     | the last answer, or the input of the
//	    |                                 |<--------------------+ step at which the pod stopped, and why
//	    |                                 |  if the answer must be stored, or the flow ends:
//	    |                                 +--- ToReply --> [ log of channel 2 ], or a URL
//	    |                                 |  if step k fails on an event passed in memory:
//	    |                                 +--- ToSpill --> [ log of channel k ]
//	    |                                 |  if the chain's first step fails permanently:
//	    |                                 +--- ToDeadLetter --> sink
//	    |                                 |
//	    +----- ack the record <-----------+  once the result is stored or delivered
//
// An event is stored once, where it enters. Its record is acked only when the resulting chain of steps reaches the next durable
// point. The hops in between need not be stored, because the broker redelivers the record if the process dies. This short circuit
// has no error handling of its own. If step k fails, its input is stored in k's channel together with the attempts so far, and
// the normal code for retries, ordering and dead letters takes over.
//
// An event that must wait for more than a moment moves to a side log of its subscription, where it blocks nothing. It is read
// again when it is due. Dead letters without a sink are stored in another side log.
//
// # Where to look
//
// An ordinary event passes through these files, from the request to the ack:
//
//	publish.go   stores the event
//	runner.go    fetches its record, limited by the in-flight window and the memory budget
//	task.go      takes the record (input.go) through its legs, and acks it
//	checks.go    lists the checks that run before each leg
//	deliver.go   calls the step with an Idempotency-Key (keys.go), and stores the answer for the next step
//	retry.go     decides whether and when to retry
//	route.go     decides which leg follows each outcome (outcome.go)
//	waiting.go   parks the event in memory or in a side log (readers.go starts the side logs' runners)
//	letters.go   creates dead letters, and retains delivered events
//	observe.go   reports to the Observer and the Tracer (recorder.go reports to the run history)
//
// For example, when a step responds with 503, sender.send receives the response, and LegState.AfterAttempt counts the attempt and
// sets the backoff. If the step was in the middle of a chain, task.route sends the event to that step's log. On the next leg,
// LegState.BeforeAttempt decides either to wait (task.leaveWindow) or to give up (task.afterFailure).
//
// The other files handle special cases:
//
//   - per-key ordering: order.go, orderreading.go, ordersync.go, keyqueue.go, queueentry.go, requeue.go, and strays.go after an edit
//   - skipping the logs of an ordered Sequence: orderedchain.go, storedkeys.go
//   - steps that share a pod, and a pod that dies in mid-chain: pods.go
//   - Brokers: broker.go, brokercycles.go. A Trigger's filter is compiled by package filter, put into Channel.Trigger by
//     kube/watch or sequence/manifest, and applied by flow.Broker.Wanted before the event is stored.
//   - streaming a large answer to the next step: relay.go
//   - starting a chain while its event is still being stored: headstart.go
//   - deduplicating events: repeats.go, names.go
//   - at-most-once calls: intents.go; keeping senders from bypassing an approval step: approvals.go
//   - answering a caller: caller.go, and pendinganswers.go during a payload store outage
//   - nested flows: nested.go; paused steps: pause.go
//   - edited flows: edited.go and behind.go, which use flow/way.go and package lineage
//   - deleted flows: checkStep in checks.go, and internal/dispatcher/remover
//   - run-time settings and quotas: tune.go, throttle.go; reports for operators: status.go
//   - panics: contain.go; warnings about likely mistakes in a flow and about payload store outages: warnings.go
//   - tasks whose memory use grows: memoryshares.go; downgrading to a release without side logs: rollback.go
//
// # Subsystems
//
// The engine imports no subsystem, and works without any. hooks.go lists the engine's callbacks into the subsystems. In return,
// subsystems get some of the engine's stores (engine.go), narrow views of a task (taskviews.go), and a side log that they read
// themselves (inbox.go).
//
// # Goroutines
//
// Each subscription has a fetching goroutine (runner.run), plus one for each side log with a record that is due soon. If the
// backend implements backend.Rester, the goroutine exits when idle and is restarted when a record arrives. Otherwise it lives
// from Apply until the subscription leaves the table. Each record in flight has a goroutine too (task.run), up to Config.Window
// per log, and the runner waits for these. If the backend supports side logs, sidelog.Logs.Run discovers the side logs created by
// other processes, and letters.Store.Run enforces the dead letter limits. Close waits for all goroutines.
//
// # Tables
//
// Apply replaces the whole table. Code that uses a table holds its View for one publish or one attempt at a chain, and
// Tables.Observed reports the oldest View still held. A waiting record holds no View. Neither does a call whose answer goes to a
// Broker, because the answer is routed to the Triggers that exist when it arrives.
//
// # Decisions
//
//   - Waiting: a record can be stuck behind one that is due later, so it can be late by up to its side log's longest delay. Side
//     logs exist until their subscription is deleted. Records that wait for the backend stay in memory, and fetching stops once
//     they fill a quarter of the window.
//   - Ordering: sequence numbers, not side log positions, define the order within a key. A crash can store an event in the side
//     log twice in a row. If a dead letter's sink is down, later events with the same key wait too. While the leader is a release
//     without side logs, new events overtake waiting ones.
package engine
