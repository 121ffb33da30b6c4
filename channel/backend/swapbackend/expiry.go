package swapbackend

import "errors"

// expirer is a member whose broker may remove records before they are settled, as Kafka does
// when they are too old.
type expirer interface {
	Kept(log string) error
	Expiring() int
	Expired() int64
}

// trimmer is a member that removes settled records itself.
type trimmer interface{ Growing() int }

// Kept returns an error, with the remedy, if a broker of the log is known to remove records before
// they are settled. Otherwise it returns nil.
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
				errs = append(errs, err) // one is enough: mostly the others say the same
				break
			}
		}
	}
	return errors.Join(errs...)
}

// Expiring counts the logs that could lose records before they are settled.
func (b *Backend) Expiring() (logs int) {
	eachOfKind(b, func(m expirer) { logs += m.Expiring() })
	return logs
}

// Expired counts the records that brokers removed before they were settled.
func (b *Backend) Expired() (records int64) {
	eachOfKind(b, func(m expirer) { records += m.Expired() })
	return records
}

// Growing returns how many logs keep settled records because their broker cannot remove them.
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
