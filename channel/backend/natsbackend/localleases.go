package natsbackend

import (
	"sync"
	"time"
)

// localTTL stands for "never expires".
const localTTL = 100 * 365 * 24 * time.Hour

// localLeases holds the leaders' leases of an embedded server in memory. A leader there dies only with the server, so its lease
// needs no renewals, which would cost a write every few seconds for each idle log.
type localLeases struct {
	holders sync.Map // subject -> *lease
}

// newLeaderLease returns the lease that the leader of a consumer's group must hold.
func (b *Backend) newLeaderLease(consumer string) *lease {
	l := b.newLease(consumer, b.config.AckWait+leaseSlack)
	if s := b.config.Server; s != nil {
		l.local, l.ttl = &s.leases, localTTL
	}
	return l
}

func (all *localLeases) acquire(l *lease) error {
	if holder, _ := all.holders.LoadOrStore(l.subject, l); holder != l {
		return errConflict
	}
	l.revision, l.until = 1, time.Now().Add(l.ttl)
	return nil
}

func (all *localLeases) release(l *lease) {
	all.holders.CompareAndDelete(l.subject, l)
	l.revision, l.until = 0, time.Time{}
}
