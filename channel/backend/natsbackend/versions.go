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

// NATS before 2.11 silently ignores message TTLs, so our leases and dummy messages would never expire. We recognize such a server because
// AllowMsgTTL is missing from the stream configuration that it returns. In a cluster of mixed versions, the result depends on which server
// answers.

// errNoTTL means that the server ignores message TTLs.
var errNoTTL = errors.New("logs that keep the order of keys (PerKey) need nats-server 2.11 or later, on each server of a cluster: " +
	"upgrade it, or make the channel without an order; logs that are there are delivered meanwhile")

// requireTTL returns an error if the servers are known to ignore message TTLs.
func (b *Backend) requireTTL(ctx context.Context) error {
	if err := tooOld(b.nc.ConnectedServerVersion()); err != nil {
		return err
	}
	if err := b.catalog.renew(ctx); err != nil {
		return err
	}
	if !b.catalog.supportsTTL.Load() {
		return errNoTTL
	}
	return nil
}

// tooOld returns an error if a server's version is before 2.11. It accepts the empty version reported while disconnected.
func tooOld(version string) error {
	if !isBefore(version, 2, 11, 0) {
		return nil
	}
	return fmt.Errorf("the NATS server has version %s: %w", version, errNoTTL)
}

// testedVersion is the server whose clusters pass "make test-nats" and skip no events (see skipped.go).
const testedVersion = "2.15.4"

// warnIfUntested warns, once, if the server belongs to a user's cluster and its version is not testedVersion.
func (b *Backend) warnIfUntested(cluster, version string) {
	if cluster == "" || version == "" || b.config.OwnStore || version == testedVersion || b.warnedOfVersion.Swap(true) {
		return
	}
	b.config.Logger.Warn("this version of NATS has not passed Sidestep's tests with failing nodes, so events may stall or be lost when a node fails: "+
		"run nats-server "+testedVersion+" on all nodes, or test yours as docs/administration/backends.md#nats-versions says", "version", version)
}

// isBefore reports whether a server's version is known to be lower than major, minor and patch.
func isBefore(version string, limit ...int) bool {
	v := make([]int, 3)
	n, _ := fmt.Sscanf(version, "%d.%d.%d", &v[0], &v[1], &v[2])
	return n >= 2 && slices.Compare(v, limit) < 0
}

// putStream creates or updates a stream.
//
// It also works around a fault of servers before 2.12.4: a killed cluster node deletes its copy of a stream if the last operation
// on that stream was an update. So putStream follows each update with a redundant create request.
func putStream(ctx context.Context, js jetstream.JetStream, c jetstream.StreamConfig) (jetstream.Stream, error) {
	affected := js.Conn().ConnectedClusterName() != "" && isBefore(js.Conn().ConnectedServerVersion(), 2, 12, 4)
	stream, err := js.CreateOrUpdateStream(ctx, c)
	if affected && err == nil {
		// Send the create request twice. A restarted node applies an operation from its Raft log only if a later entry shows that it was
		// committed. The second request provides that later entry.
		for range 2 {
			_, _ = js.CreateStream(ctx, c) // Ignore errors: the update has succeeded, and this is only a precaution.
		}
	}
	return stream, err
}

// overdue detects an expired lease that the broker has failed to remove. This happens if the server is too old to support TTLs,
// or restored a removed lease after a kill.
type overdue struct {
	revision uint64 // the lease's revision when it was last read
	until    time.Time
}

// check returns the lease's revision if nobody has renewed the lease for a full TTL, or else 0. It asks the broker once per TTL.
func (o *overdue) check(ctx context.Context, c *catalog, subject string) uint64 {
	if time.Now().Before(o.until) {
		return 0
	}
	m, err := c.last(ctx, subject)
	if err != nil || m.Sequence == 0 {
		return 0
	}
	if m.Sequence == o.revision {
		return m.Sequence
	}
	// We see this revision of the lease for the first time, so start timing its TTL. The real TTL began earlier, when the revision was
	// written, so our timer cannot run out too soon.
	ttl, err := time.ParseDuration(m.Header.Get(ttlHeader))
	if err != nil {
		return 0
	}
	o.revision, o.until = m.Sequence, time.Now().Add(ttl+leaseSlack)
	return 0
}

// watchedLeases remembers how long other processes' leases have gone without renewal. We treat a lease as expired only after we have
// watched it for a full TTL. A short-lived subscription, as in a move between backends, would never get that far. So it saves its timer
// here, and the next subscription resumes the timer.
type watchedLeases struct{ bySubject sync.Map }

// watchedFor is how long watchedLeases keeps an entry that no new subscription has picked up.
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
