package remover

// This file decides the state of a channel or subscription, and what happens to its stored events. It does no I/O. A standalone
// process saves the states in its state file, and the controller (kube/reconcile) saves them in Kubernetes objects.
//
//	Pending --> Active --removed--> Draining ---drain timeout----> Held --> Moving
//	               ^                   |                            |          |
//	               |                   '----------------------------+----------+--no events are left--> Leaving
//	               '--declared again--------------------------------'
//
// The undelivered events of a removed channel or subscription stay stored until an operator declares it again, requests their
// delivery, or drops them.

// State is the lifecycle state of a channel or subscription.
type State uint8

// The states, in lifecycle order.
const (
	// Pending means that the log or consumer group is being created. No event has been accepted yet.
	Pending State = iota
	// Active means that the channel or subscription receives events.
	Active
	// Draining means that the channel or subscription was removed, but its stored events are still delivered.
	Draining
	// Held means that delivery has stopped, and the events stay where they are stored.
	Held
	// Moving means that delivery has stopped, and the events are being moved to a separate log to be kept there.
	Moving
	// Leaving means that the channel or subscription is being deleted with all its stored events.
	Leaving
)

// Facts describe one channel or subscription. They are the input of State.Next.
type Facts struct {
	// Named is true if the channel or subscription is declared in the files or in the cluster.
	Named bool
	// Left is true if unacked events remain.
	Left bool
	// Growing is true if more events may still arrive, from an upstream step or from a dispatcher that has not seen the removal yet.
	Growing bool
	// Late is true once the drain timeout has passed.
	Late bool
	// Recent is true if the channel or subscription was only just removed, and may reappear shortly.
	Recent bool
	// Shared is true if undelivered events cannot be left in their current log, because others use that log or it is being deleted.
	Shared bool
	// Dropped is true if the undelivered events should be discarded.
	Dropped bool
}

// Next returns the state that follows s, given the facts. Applying the same facts again does not change the result.
func (s State) Next(f Facts) State {
	switch {
	case s == Leaving:
		return Leaving // a deletion always completes, even if the object has been declared again
	case f.Named && s == Pending:
		return Pending
	case f.Named:
		return Active
	case s == Pending:
		return Leaving
	case s <= Draining && (f.Left || f.Growing) && (f.Recent || !f.Late):
		return Draining
	case f.Recent, f.Growing:
		return Held
	case !f.Left, f.Dropped:
		return Leaving
	case f.Shared:
		return Moving
	}
	return Held
}
