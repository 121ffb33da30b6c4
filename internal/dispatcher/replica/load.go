package replica

import "time"

// Load describes how busy a replica is. The scaler compares the loads of all replicas.
type Load struct {
	// Ended is the number of records that the replica has finished since it started.
	Ended float64
	// InFlight is the number of records being processed.
	InFlight int
	// Places is the fraction of its concurrency limit that the busiest step uses, from 0 to 1. Steps whose service is saturated are
	// ignored, because more concurrency would not help them.
	Places float64
	// Waiting is the number of unacked events that are ready for delivery, across all subscriptions. It is negative if the number
	// is unknown or was not requested.
	Waiting int64
}

// A step that uses less than minSlotShare of its concurrency limit is ignored when the replica's load is computed.
const minSlotShare = 0.5

// waitingFresh is the maximum age of the cached count of waiting events.
const waitingFresh = 5 * time.Minute

// Load returns the replica's load without blocking. It counts the waiting events only if "waiting" is true. That count comes from a cache,
// which Load refreshes in the background for the next call.
func (r *Replica) Load(waiting bool) Load {
	l := Load{Ended: r.metrics.Ended(), Waiting: -1}
	if waiting {
		l.Waiting = r.standings.Waiting(waitingFresh)
	}
	inFlight, parked := r.Dispatcher.Totals()
	l.InFlight = inFlight - parked
	for _, w := range r.Dispatcher.Windows(minSlotShare) {
		if w.Used > l.Places && !r.sender.Crowded(w.Subscription.Subscriber) {
			l.Places = w.Used
		}
	}
	return l
}
