package replica

import "time"

// Load is how much a replica has to do. The scaler compares the loads of all replicas.
type Load struct {
	// Ended is how many records have come to an end since the replica began.
	Ended float64
	// InFlight are the records that it has under way.
	InFlight int
	// Places is the used share of the window of the replica's busiest step, from 0 to 1. Steps that
	// take no more than they get do not count.
	Places float64
	// Waiting are the events that all subscriptions have yet to settle, and that could be delivered
	// now; negative if that is not known, or was not asked for.
	Waiting int64
}

// leastPlaces is the least part of the places at a step that is looked at.
const leastPlaces = 0.5

// waitingFresh is how old the number of events that wait may be.
const waitingFresh = 5 * time.Minute

// Load returns the replica's load. To know how many events wait, the backend is asked for the next
// call: no call waits for it.
func (r *Replica) Load(waiting bool) Load {
	l := Load{Ended: r.metrics.Ended(), Waiting: -1}
	if waiting {
		l.Waiting = r.standings.Waiting(waitingFresh)
	}
	inFlight, parked := r.Dispatcher.Totals()
	l.InFlight = inFlight - parked
	for _, w := range r.Dispatcher.Windows(leastPlaces) {
		if w.Used > l.Places && !r.sender.Crowded(w.Subscription.Subscriber) {
			l.Places = w.Used
		}
	}
	return l
}
