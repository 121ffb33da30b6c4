package sequence

// Deliveries returns a Subscription's effective delivery spec, as Knative's subscription controller writes it into the channel's
// spec.subscribers. The Subscription's own spec replaces the channel's entirely, except that a missing dead letter sink is
// inherited from the channel. The result is nil if both are nil.
//
// Knative v0.50.0 drops the format when it copies a delivery spec. Deliveries keeps it.
func Deliveries(subscription, channel *Delivery) *Delivery {
	switch {
	case channel == nil:
		return subscription
	case subscription == nil:
		return channel
	case subscription.DeadLetterSink != nil || channel.DeadLetterSink == nil:
		return subscription
	}
	d := *subscription
	d.DeadLetterSink = channel.DeadLetterSink
	return &d
}

// Silent reports whether Knative considers the delivery spec empty, and so does not copy it to the channel. The check ignores Format, which
// Knative never copies, and BackoffMax, which has no effect by itself.
func (d *Delivery) Silent() bool {
	return d == nil || d.DeadLetterSink == nil && d.Retry == nil && d.Timeout == nil &&
		d.BackoffPolicy == "" && d.BackoffDelay == nil && d.RetryAfterMax == nil
}
