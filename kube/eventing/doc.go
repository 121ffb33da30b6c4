// Package eventing implements Knative Brokers of the class Sidestep, their Triggers, and SidestepWorkflows on top of SidestepChannels.
//
//	Broker default --> SidestepChannel default-kn-broker, spec.broker
//	      ^                  | address, policies, conditions
//	      '------------------'
//	Trigger a      --> SidestepChannel a-kn-trigger, spec.trigger: its filter and subscriber
//	      ^                  | whether every dispatcher has it
//	      '------------------'
//	Workflow order --> SidestepChannel order, spec.workflow: its last valid definition, with addresses
//	               '-> SidestepChannel order-schedule-kn-trigger, spec.trigger: the events that it wants of its Broker
//
// Package reconcile creates, moves and deletes the channels' logs. Brokers of other classes and their Triggers are ignored.
//
// # Goroutines
//
// The only goroutines are the manager's workers and the informers of Refs.
//
// # Decisions
//
//   - spec.broker and spec.trigger are not in spec.subscribers, which Knative's controller patches from a cache.
//   - Senders see the Broker, not its channel: tokens and EventPolicies name the Broker.
//   - A workflow gets Trigger channels but no Trigger objects. Users who may not edit the workflow could edit such Triggers, and
//     the workflow's EventPolicies would have to name them.
//   - The class of a Trigger without a Broker is unknown, so its status is written only if Knative's controller has not already
//     written it.
package eventing
