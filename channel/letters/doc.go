// Package letters stores events whose delivery is over: dead letters that have no sink, and the delivered events of channels with
// Retain. Both live in side logs of their subscription. An operator can list them, send them again, or drop them:
//
//	failed for good --> <log>//<uid>/dead-letters --Redrive--.
//	delivered --------> <log>//<uid>/delivered-… ---Replay---+--> <log>//<uid>/retry-redriven --> the step
//
// The engine itself writes dead letters and reads redriven events. A [Store] does the rest, and depends on the engine only
// through [Engine].
//
// # Where to look
//
//   - listing dead letters: list.go; why one failed: cause.go
//   - sending them again, or dropping them: redrive.go; after an edit of their flow: move.go
//   - how much space they take, and when that pauses their step: room.go
//   - storing delivered events: retain.go, parts.go; deleting them: prune.go; sending them again: replay.go
//
// # Decisions
//
//   - Retain uses side logs, because JetStream deletes acked records and Kafka's retention applies to a whole topic. Holding
//     records with a second consumer group that never acks would look like a hanging step.
//   - Consecutive steps can pass an event on in memory, which saves a write per step. To keep that saving, only the first step's input is
//     retained.
//   - Replayed events are marked by a CloudEvents attribute, because a step sees that in every encoding. Answers must carry the mark too.
//     Sidecars would not copy it, so during a replay the dispatcher calls each step itself.
package letters
