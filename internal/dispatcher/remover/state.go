package remover

// This file decides the state of a channel or a subscription, and the fate of the events
// that are stored for it. It does no I/O: a process that runs files keeps the states in its state
// file (internal/standalone), a cluster in its objects (kube/reconcile).
//
//	Pending --> Active --removed--> Draining --its time is over--> Held --> Moving
//	               ^                   |                            |          |
//	               |                   '----------------------------+----------+--nothing is left--> Leaving
//	               '--named again-----------------------------------'
//
// Events that could not be delivered to a removed channel or subscription are held until somebody
// decides: names it again, has them delivered, or drops them.

// State of a channel or subscription.
type State uint8

// The states, in their order.
const (
	// Pending: its place in the log is being made. No event was accepted for it.
	Pending State = iota
	// Active: it gets events.
	Active
	// Draining: it was removed, and events that are stored for it are still delivered.
	Draining
	// Held: nothing is delivered, and its events stay where they are.
	Held
	// Moving: nothing is delivered, and its events are moved to a log of their own, which is Held.
	Moving
	// Leaving: it is being deleted, with all its stored events.
	Leaving
)

// Facts are the inputs of a decision.
type Facts struct {
	// Named: the files, or the cluster's objects, name it.
	Named bool
	// Left: events are stored for it that it has yet to settle.
	Left bool
	// Growing: there may soon be more. A step leads to it, or somebody works from an older table.
	Growing bool
	// Late: it has drained for as long as it may.
	Late bool
	// Recent: it was removed a moment ago, and may be back in another.
	Recent bool
	// Shared: its log cannot hold its events, as that goes on without it, or is deleted.
	Shared bool
	// Dropped: its undelivered events are not wanted.
	Dropped bool
}

// Next returns the state that follows from the facts. The same facts lead no further.
func (s State) Next(f Facts) State {
	switch {
	case s == Leaving:
		return Leaving // the deletion is finished first; an object that is back begins anew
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
