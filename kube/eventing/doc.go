// Package eventing implements Knative Brokers of the class Sidestep, their Triggers, SidestepWorkflows, sources and sinks on top of
// SidestepChannels.
//
//	Broker default --> SidestepChannel default-kn-broker, spec.broker
//	      ^                  | status: address, policies, conditions
//	      '------------------'
//	Trigger a      --> SidestepChannel a-kn-trigger, spec.trigger: its filter and subscriber
//	      ^                  | status: whether every dispatcher knows the Trigger
//	      '------------------'
//	Workflow order --> SidestepChannel order, spec.workflow: its last valid definition, with its targets' addresses
//	               '-> SidestepChannel order-schedule-kn-trigger, spec.trigger: selects the Broker events that start runs
//	Source orders  --> SidestepChannel orders-kn-source, spec.stream: its last valid spec, with its flow's address
//	Sink bills     --> SidestepChannel bills-kn-sink, spec.stream: its last valid spec
//
// The channels' logs are managed by package reconcile, not here. Brokers of other classes and their Triggers are ignored.
//
// # Goroutines
//
// The only goroutines are the manager's workers and the informers of Refs.
//
// # Decisions
//
//   - spec.broker and spec.trigger are separate from spec.subscribers. Knative's controller rewrites that list from its cache, and could
//     undo our changes.
//   - Senders see the Broker, not its channel: tokens and EventPolicies name the Broker.
//   - A workflow receives a Broker's events through channels with spec.trigger, but we create no Trigger objects for it. Those could be
//     edited by users who may not edit the workflow, and the workflow's EventPolicies would have to name them.
//   - A Trigger whose Broker is missing may belong to any controller. Sidestep writes its status only if Knative's controller has
//     not already done so.
package eventing
