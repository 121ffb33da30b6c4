package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// A server before 2.11 takes a message with a TTL and keeps it for ever, without a word: a dead
// process would keep its leases, and anchors would pile up. It also drops unknown fields from a
// stream's configuration, which is how we notice. A cluster may be mixed, and another of its
// servers may answer the next time.

// errForgetsNothing means that the server ignores TTLs. Its text names the remedy.
var errForgetsNothing = errors.New("logs that keep the order of keys (PerKey) need nats-server 2.11 or later, on each server of a cluster: " +
	"upgrade it, or make the channel without an order; logs that are there are delivered meanwhile")

// mustForget returns an error if the servers are known not to expire messages by their TTL.
func (b *Backend) mustForget(ctx context.Context) error {
	if err := tooOld(b.nc.ConnectedServerVersion()); err != nil {
		return err
	}
	if err := b.catalog.renew(ctx); err != nil {
		return err
	}
	if !b.catalog.forgets.Load() {
		return errForgetsNothing
	}
	return nil
}

// tooOld returns an error if a server's version is before 2.11. An empty version, as without a
// connection, passes.
func tooOld(version string) error {
	if !isBefore(version, 2, 11, 0) {
		return nil
	}
	return fmt.Errorf("the NATS server has version %s: %w", version, errForgetsNothing)
}

// isBefore reports whether a server's version is known to be lower than major, minor and patch.
func isBefore(version string, limit ...int) bool {
	v := make([]int, 3)
	n, _ := fmt.Sscanf(version, "%d.%d.%d", &v[0], &v[1], &v[2])
	return n >= 2 && slices.Compare(v, limit) < 0
}

// putStream creates or updates a stream.
//
// Before 2.12.4, a cluster node that is killed deletes its copy of a stream if the last entry about that stream in its metadata
// log is an update. Creating the stream again with the same configuration changes nothing, but ends the log with a creation.
func putStream(ctx context.Context, js jetstream.JetStream, c jetstream.StreamConfig) (jetstream.Stream, error) {
	affected := js.Conn().ConnectedClusterName() != "" && isBefore(js.Conn().ConnectedServerVersion(), 2, 12, 4)
	stream, err := js.CreateOrUpdateStream(ctx, c)
	if affected && err == nil {
		_, _ = js.CreateStream(ctx, c) // The update stands even if this fails, and the next snapshot of the log also ends the risk.
	}
	return stream, err
}

// overdue finds a lease that its holder did not renew in time and that the broker has
// all the same: it is too old to expire messages, or was killed and has brought back a removed one.
type overdue struct {
	revision uint64 // as seen
	until    time.Time
}

// look returns the revision of an expired lease, or 0. It asks the broker only when the lease that
// it saw last may have expired.
func (o *overdue) look(ctx context.Context, c *catalog, subject string) uint64 {
	if time.Now().Before(o.until) {
		return 0
	}
	m, err := ask(ctx, c.requests, c.limit, func(ctx context.Context) (*jetstream.RawStreamMsg, error) {
		return c.stream.GetLastMsgForSubject(ctx, subject)
	})
	if err != nil {
		return 0
	}
	if m.Sequence == o.revision {
		return m.Sequence
	}
	// From now on by our clock: its holder's time began before.
	ttl, err := time.ParseDuration(m.Header.Get(ttlHeader))
	if err != nil {
		return 0
	}
	o.revision, o.until = m.Sequence, time.Now().Add(ttl+leaseSlack)
	return 0
}

// watchedLeases remembers the leases that this process has waited for in vain. A member that trims or moves a log stays for less
// than a lease lasts, so only its successors can find that the lease is overdue.
type watchedLeases struct{ bySubject sync.Map }

// watchedFor is how long a lease is remembered if nobody asks for it again.
const watchedFor = 10 * time.Minute

func (w *watchedLeases) leave(subject string, seen overdue) {
	if seen.revision != 0 {
		w.bySubject.Store(subject, &seen)
		time.AfterFunc(watchedFor, func() { w.bySubject.CompareAndDelete(subject, &seen) })
	}
}

func (w *watchedLeases) take(subject string) overdue {
	if seen, known := w.bySubject.LoadAndDelete(subject); known {
		return *seen.(*overdue)
	}
	return overdue{}
}
