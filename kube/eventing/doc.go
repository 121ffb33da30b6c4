// Package eventing makes Knative's Brokers of the class Sidestep, their Triggers, and SidestepWorkflows out of
// SidestepChannels.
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
// Package reconcile makes, moves and removes the channels' logs. Brokers of other classes, and
// their Triggers, are left alone.
//
// # Goroutines
//
// The manager's workers, and the informers of Refs.
//
// # Decisions
//
//   - spec.broker and spec.trigger are not in spec.subscribers, which Knative's controller patches from a cache.
//   - Senders see the Broker, not its channel: tokens and EventPolicies name the Broker.
//   - A workflow gets the channels of Triggers, but no Triggers: people who may not write workflows could edit Triggers,
//     and its EventPolicies would have to name them.
//   - A Trigger without a Broker may be of any class, so its status is written only if Knative's controller has not
//     done so.
package eventing
