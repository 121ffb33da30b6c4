// Package channel delivers events. Its Dispatcher runs a Table of channels and subscriptions, using a core engine and seven
// subsystems. This package only exports their public names and wires them together (dispatcher.go). The logic is in:
//
//	internal/workflows  runs a workflow as a step, including its calls and their authentication
//	internal/waking     starts steps that have scaled to zero, ahead of their events
//	internal/recording  writes run history and emits lifecycle events
//	internal/runs       finds and cancels runs
//	internal/waits      waits for outside input: joins, late answers and workflow mailboxes
//	internal/streams    reads and writes the user's own topics and streams
//	internal/limits     enforces per-key rate and concurrency limits
//	internal/engine     fetches, delivers, retries, orders, stores and acks events
//
// Each package has a doc.go, and may not import the packages above it in this list. A subsystem lists the stores that it uses in
// its Deps struct, and declares small interfaces for everything else. It never depends on the whole Engine or Dispatcher.
//
// # Where to look
//
//   - To follow an ordinary event from ingress/handler.go, or to see how a step's 503 is handled, read internal/engine/doc.go.
//   - To see how a late answer is matched to its event or run, read internal/waits/doc.go.
//   - To add a kind of step, write a function and register it in Dispatcher.hooks; localkind_test.go is a complete example.
//     Enable optimizations for it in flow/kind.go. To expose it in YAML, set Subscription.Builtin in sequence/manifest and
//     kube/watch, just as their workflow.go files set Subscription.Workflow.
//   - To add a check that runs before each leg, register it in Dispatcher.hooks.
//
// The engine and the subsystems build on these lower-level packages:
//
//	flow      the table, its steps and chains, and record headers
//	payload   the storage of large event data, and the holds that prevent its deletion
//	letters   dead letters and retained events: list, redrive, drop, replay
//	sidelog   the naming, creation and discovery of side logs, and backlog counts
//	callers   requests that wait for a flow's answer
//	join      the journal of a join
//	shadow    a second service whose answers are compared with a step's
//	backend   the interface to the brokers. A new backend implements backend.Backend and must pass backend/backendtest.
//
// # Words
//
// Most terms mean what they do in Knative, Kafka or Temporal. These are specific to Sidestep:
//
//   - accepted: the event is stored and its sender has received a confirmation. An accepted event is never lost.
//   - run: everything that follows from one accepted event. Its name is the event's source and id; its entry is our internal ID.
//   - leg: one stage of a delivery, such as calling the step or forwarding its answer. hop: one attempt at a leg.
//   - chain: consecutive steps that run without the event being stored between them.
//   - activation: the work of a workflow run between two waits. Signals (answers and events for the run) queue in its mailbox.
//   - delivered: a step has answered with success. done: the event has no steps left.
//   - redriven: a dead letter was sent to its step again. replayed: a delivered event was sent again.
//   - dropped: deleted undelivered, by a command or a limit. expired: deleted because of its age.
//   - removed: a channel, flow or step that its owner has deleted. It stays in the table while its waiting events drain.
//   - side log: an additional log that holds one step's waiting events, dead letters or delivered events.
//   - part: an event that a join waits for. lease: the exclusive right to end that wait.
//   - claim: the signed name of a payload. reference: a payload's URL. note: a small object in the payload store.
//   - intent: a note that is stored before an unrepeatable call, so that the same attempt is never sent twice.
//   - late answer: an answer that a step posts to a callback URL, its link, after responding with 202.
//   - caller: a sender that waits for a flow's answer.
//
// Some exported names use older terms:
//
//	Kept      stored as a dead letter                   Held               left by a removed flow, and awaiting a decision
//	SetAside  waiting in a side log                     Subscription.Part  a step's position in its flow
//	Spill     stored in the middle of a chain           join.Claim         a lease
//	Retain    stored for a replay                       join.LetterRole    an event that acts as a signal
//	Room      capacity, or the payload store            join.Late          a part that arrived after its join ended
//	Way       the flow version that an event follows    Late (a Cause)     a timeout
//	Place     a log's backend                           GivenBack          left unacked, for redelivery
package channel
