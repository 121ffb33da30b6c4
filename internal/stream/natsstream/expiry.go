package natsstream

// expiry counts the messages that were deleted before they were read. JetStream keeps no such count.
type expiry struct {
	count int64
	// compacted is set if the stream replaces messages by newer messages, which is no loss. Nothing is counted then.
	compacted bool
	// filtered is set if a missing sequence number may belong to another subject. The count is then a lower bound.
	filtered bool
	upTo     uint64 // all sequence numbers up to here are delivered or counted
	previous state
}

func newExpiry(s state) expiry {
	config, subjects := &s.stream.Config, filters(&s.consumer.Config)
	return expiry{
		compacted: config.MaxMsgsPerSubject > 0, filtered: len(subjects) > 0 && !sameSubjects(subjects, config.Subjects),
		upTo: s.consumer.Delivered.Stream, previous: s,
	}
}

func (e *expiry) delivered(sequence uint64) {
	e.missingBelow(sequence)
	e.upTo = max(e.upTo, sequence)
}

func (e *expiry) missingBelow(sequence uint64) {
	if !e.compacted && !e.filtered && sequence > e.upTo+1 {
		e.count += int64(sequence - e.upTo - 1)
		e.upTo = sequence - 1
	}
}

// take returns the count since the previous call. received is the consumer sequence of the last delivery that has arrived.
func (e *expiry) take(s state, received uint64) (count int64) {
	before, now, first := e.previous.consumer, s.consumer, s.stream.State.FirstSeq
	if now.Delivered.Consumer <= received { // otherwise deleted messages may still be on their way
		e.missingBelow(first)
	}
	if e.filtered && !e.compacted && first > before.Delivered.Stream+1 {
		e.count += max(0, int64(before.NumPending+before.Delivered.Consumer)-int64(now.NumPending+now.Delivered.Consumer))
	}
	count, e.count, e.previous = e.count, 0, s
	return count
}
