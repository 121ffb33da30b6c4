package swapbackend

import "errors"

// expirer is a backend whose broker may delete unacked records, as Kafka does when they exceed its retention time.
type expirer interface {
	Kept(log string) error
	Expiring() int
	Expired() int64
}

// trimmer is a backend that removes acked records itself, because its broker does not. Growing counts the logs where that keeps failing.
type trimmer interface{ Growing() int }

// Kept checks that the log's brokers keep records until they are acked. If one is known not to, the error explains how to fix it.
func (b *Backend) Kept(log string) error {
	b.mu.RLock()
	defer b.mu.RUnlock()
	var errs []error
	place := b.place(log)
	for _, name := range place.All() {
		m, ok := b.members[name].(expirer)
		if !ok {
			continue
		}
		for _, partition := range place.partitions(log) {
			if err := m.Kept(partition); err != nil {
				errs = append(errs, err) // report one partition only; the others usually have the same error
				break
			}
		}
	}
	return errors.Join(errs...)
}

// Expiring returns the number of logs whose broker could delete unacked records, for example after Kafka's retention time.
func (b *Backend) Expiring() (logs int) {
	eachOfKind(b, func(m expirer) { logs += m.Expiring() })
	return logs
}

// Expired returns the number of records that brokers deleted before they were acked.
func (b *Backend) Expired() (records int64) {
	eachOfKind(b, func(m expirer) { records += m.Expired() })
	return records
}

// Growing returns the number of logs whose acked records cannot be removed from the broker.
func (b *Backend) Growing() (logs int) {
	eachOfKind(b, func(m trimmer) { logs += m.Growing() })
	return logs
}

func eachOfKind[T any](b *Backend, do func(T)) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, m := range b.members {
		if m, ok := m.(T); ok {
			do(m)
		}
	}
}
