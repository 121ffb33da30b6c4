package standalone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/sequence"
)

// ensureLimit limits how many logs and groups are created at once. It is high so that the backend can batch the calls. On JetStream, the
// slow part is changing a stream's subjects, and one change can serve many logs.
const ensureLimit = 1 << 15

// quietLimit is like ensureLimit, for rarely used logs (see isQuiet). Creating them does not change a JetStream stream's subjects, so large
// batches would gain nothing.
const quietLimit = 1 << 8

// reconciler creates the logs and groups that a table needs before the table is applied, and removes obsolete logs and groups
// once no older table is in use. On a cluster the controller does this.
type reconciler struct {
	backend    backend.Backend
	brokers    *brokers // places logs on backends; nil if there is only one backend
	dispatcher *channel.Dispatcher
	logger     *slog.Logger

	// ensured counts the channels that the latest ensureAll call has finished. While a table is applied, the count is also passed to the
	// callback "ensuring", which may be nil.
	ensured  atomic.Int64
	ensuring func(done, of int64)

	// discard says what happens to undelivered events when the drain time of a removed channel or subscription is over. If true, they are
	// dropped and counted in the metric below.
	discard   bool
	discarded prometheus.Counter

	mu         sync.Mutex // held while the table changes
	state      *state
	tally      *tally
	misordered map[string]bool      // logs whose changed spec.ordering was ignored at startup
	moves      map[string]chan bool // results of running calls of reconciler.move, keyed by subscription UID
	running    sync.WaitGroup       // the goroutines that run reconciler.move

	// sharesVersions is true once we have told other processes our flow versions, with Dispatcher.ShareVersions. The dispatcher then tracks
	// the order of versions, so we must repeat the call for every new table, even after switching to the embedded backend.
	sharesVersions bool
	drainTime      time.Duration // dispatch.drainOnDelete, as last applied

	refused  refusals
	counting counting
}

// apply gets the wanted table from build(), and updates the logs, the groups and the dispatcher to match it. After an error the
// current table is unchanged, but logs and groups may have been added.
func (l *reconciler) apply(
	ctx context.Context, drain time.Duration, build func(uid func(kind, namespace, name string) string) (*channel.Table, error),
) error {
	l.counting.lockForEdit(&l.mu)
	defer l.mu.Unlock()
	want, err := build(l.state.uid)
	if err != nil {
		return err
	}
	want = l.state.identify(want)
	if err := l.keepOrdering(ctx, want); err != nil {
		return err
	}
	if err := l.state.partition(want, l.defaultPartitions()); err != nil {
		return err
	}
	if err := l.findLostPositions(ctx, want); err != nil {
		return err
	}
	table, deadlines, paused := l.state.Table, maps.Clone(l.state.Deadlines), l.state.Paused
	served := l.state.served(&table)
	next, err := l.state.plan(want, time.Now(), drain)
	if err == nil {
		if shared := sharing(&table, next); shared != nil {
			table = *shared // Keep the channels marked Shared on rollback, as a failed apply may leave new consumer groups behind.
		}
		l.state.followPauses(next)
		if l.state.shared != nil && (l.brokers == nil || onExternalBackend(l.brokers.wanted.Load())) || l.sharesVersions {
			l.sharesVersions = true
			l.dispatcher.ShareVersions(ctx, &table, next)
		}
		err = l.carryOut(ctx, sharing(served, next), next)
	}
	if err != nil {
		// Undo the change in memory. The state file may already contain the new table, which is harmless: after a restart, we create the
		// logs and groups that the files still declare, and drain the others.
		l.state.Table, l.state.Deadlines, l.state.Paused = table, deadlines, paused
		return err
	}
	l.state.unapplied.applied(next)
	l.drainTime = drain
	return nil
}

// carryOut switches to the next table: it saves the state, creates the logs and groups, and gives the table to the dispatcher. It saves
// first, because the state has the UIDs that name the groups. If a crash lost a UID, we could not find that group's events again.
func (l *reconciler) carryOut(ctx context.Context, shared, next *channel.Table) error {
	l.state.Table = *next
	if l.brokers != nil {
		if err := l.brokers.place(next); err != nil {
			return err
		}
	}
	if err := l.state.save(); err != nil {
		return transientError{err}
	}
	if shared != nil && l.dispatcher.Epoch() > 0 {
		if _, err := l.dispatcher.Apply(shared); err != nil {
			return err
		}
	}
	if err := l.ensure(ctx, next.Channels, l.ensuring); err != nil {
		return transientError{err}
	}
	epoch, err := l.dispatcher.Apply(l.state.served(next))
	if err == nil && l.brokers != nil && l.brokers.growing(next) {
		l.fillPartitions(ctx, next, epoch)
	}
	return err
}

// ensure creates the missing logs and consumer groups. Call it before starting a subscription, which misses any event published before its
// group exists. Removed channels and subscriptions that no longer deliver are skipped. The progress callback may be nil.
func (l *reconciler) ensure(ctx context.Context, channels []*channel.Channel, progress func(done, of int64)) error {
	if l.brokers == nil || l.state.shared == nil {
		return l.ensureAll(ctx, channels, progress)
	}
	return l.brokers.ensureUnmoved(ctx, channels, func(unmoved []*channel.Channel) error { return l.ensureAll(ctx, unmoved, progress) })
}

func (l *reconciler) ensureAll(ctx context.Context, channels []*channel.Channel, progress func(done, of int64)) error {
	all, ctx := errgroup.WithContext(ctx)
	var quiet, others errgroup.Group
	quiet.SetLimit(quietLimit)
	others.SetLimit(ensureLimit)
	l.ensured.Store(0)
	// A random order keeps processes that start together from creating the same logs at the same time.
	order := rand.Perm(len(channels))
	for g, wanted := range map[*errgroup.Group]bool{&quiet: true, &others: false} {
		all.Go(func() error {
			for _, i := range order {
				c := channels[i]
				if isQuiet(c) != wanted || l.state.isHeld(c.Log().Name) {
					continue
				}
				g.Go(func() error {
					if err := l.ensureChannel(ctx, c); err != nil {
						return err
					}
					if done := l.ensured.Add(1); progress != nil {
						progress(done, int64(len(channels)))
					}
					return nil
				})
			}
			return g.Wait()
		})
	}
	return all.Wait()
}

// isQuiet reports whether c's log is rarely used, because events normally go straight to c's step without being stored.
func isQuiet(c *channel.Channel) bool {
	return c.ShortCircuit == channel.Always && !c.Ordered && sequence.IsInner(c.Name)
}

// ensureTries limits the attempts to create a log that other processes are deleting. A few suffice, as each process deletes only once.
const ensureTries = 10

// groupsToCreate returns the groups that must exist on c's log before it accepts a record.
func (s *state) groupsToCreate(c *channel.Channel) *backend.Groups {
	var groups backend.Groups
	_, leftovers := leftoversFrom(c)
	for _, sub := range c.Subscriptions {
		if leftovers || !s.isHeld(sub.UID) {
			groups = append(groups, backend.Group{Name: sub.UID})
		}
	}
	return &groups
}

// ensureChannel creates a log together with its groups, because another process may publish as soon as the log exists.
func (l *reconciler) ensureChannel(ctx context.Context, c *channel.Channel) error {
	log := c.Log()
	log.Quiet, log.Groups = isQuiet(c), l.state.groupsToCreate(c)
	pauses := sleep.Backoff{First: 20 * time.Millisecond, Max: time.Second}
	for try := 1; ; try++ {
		_, err := l.backend.EnsureLog(ctx, log)
		if err == nil {
			return nil
		}
		removed := errors.Is(err, backend.ErrNotFound) || errors.Is(err, backend.ErrSealed)
		if !removed || try == ensureTries || !pauses.Wait(ctx) {
			return fmt.Errorf("make the log and groups of channel %s: %w", log.Name, err)
		}
	}
}

// oldest returns when the oldest unacked record of a namespace was stored, or zero if there is none. It includes side logs, such
// as dead letter logs.
func (l *reconciler) oldest(ctx context.Context, namespace string) (time.Time, error) {
	l.mu.Lock()
	channels, since := l.state.Table.Channels, maps.Clone(l.state.Since)
	l.mu.Unlock()
	var groups []channel.Group
	for _, c := range channels {
		if c.Namespace == namespace {
			groups = append(groups, groupsOf(c.Log().Name, c.Subscriptions)...)
		}
	}
	return l.oldestOf(ctx, groups, since)
}

// oldestOf is like oldest, but checks only the given groups. Records get new timestamps when they move to another log. The map corrects for
// that: it has the original time of the oldest record in each log of moved records.
func (l *reconciler) oldestOf(ctx context.Context, groups []channel.Group, since map[string]time.Time) (oldest time.Time, err error) {
	sides, err := sideLogs(ctx, l.backend)
	if err != nil {
		return oldest, err
	}
	err = eachLag(ctx, l.backend, groups, sides, func(g channel.Group, lag backend.Lag) {
		if at := since[backend.MainLog(g.Log)]; !at.IsZero() && lag.Records > 0 {
			lag.Oldest = at
		}
		if !lag.Oldest.IsZero() && (oldest.IsZero() || lag.Oldest.Before(oldest)) {
			oldest = lag.Oldest
		}
	})
	return oldest, err
}
