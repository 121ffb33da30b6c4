// Package scaling decides how many dispatchers there should be, from their load and the backlog. It
// is a pure function of its samples, and knows nothing of Kubernetes.
//
//	each dispatcher: processor time, events a second, places at steps --.
//	the brokers: events that wait --------------------------------------+--> Decide --> number, why
//	the decisions of the last minutes (Past) ---------------------------'
//
// Events that wait do not call for more dispatchers by themselves: where steps are slow, more of them
// would only wait beside the others. They count where the dispatchers have no processor time left,
// or where a step gets as many events at a time as one dispatcher may send it, and takes them well.
//
// # Decisions
//
//   - The need is a sum, not an average, so idle new dispatchers do not lower it. A dispatcher's
//     first minute does not count, as its own start keeps it busy. A dispatcher that does not
//     answer counts as fully busy.
//   - A trial with more dispatchers has helped if they deliver a quarter more events.
//   - The simulated fleets (kafkabackend/fleetload_test.go) run this policy and the real hand-over of leaders, for 16
//     groups that stand for all. Events, brokers, steps and the network are models.
package scaling
