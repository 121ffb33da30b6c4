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

// ensureLimit bounds the calls under way to make logs and groups. Many at once are cheap, and a
// backend may make waiting logs together: JetStream spends most of its time on each change of a
// stream's subjects.
const ensureLimit = 1 << 15

// quietLimit is that for quiet logs, which wait for no change.
const quietLimit = 1 << 8

// reconciler makes the logs and groups that a table needs before the table is applied, and removes
// obsolete logs and groups once no older table is in use. On a cluster the controller does this.
type reconciler struct {
	backend    backend.Backend
	brokers    *brokers // that logs are placed on; nil: there is one backend
	dispatcher *channel.Dispatcher
	logger     *slog.Logger

	// ensured counts the channels that have their logs and groups, since it was begun to see to
	// that, and ensuring is told of those of a new table; nil: nobody is.
	ensured  atomic.Int64
	ensuring func(done, of int64)

	// discard drops the events that a removal has left when its time to drain is over. discarded counts them.
	discard   bool
	discarded prometheus.Counter

	mu         sync.Mutex // held while the table changes
	state      *state
	tally      *tally
	misordered map[string]bool      // logs whose spec.ordering was not obeyed at the start
	moves      map[string]chan bool // by the UID of the subscription
	running    sync.WaitGroup       // moves

	// sharesVersions stays set after a move to the embedded backend, as the dispatcher goes on heeding the order of versions.
	sharesVersions bool
	drainTime      time.Duration // of the last files that were applied

	refused  refusals
	counting counting
}

// apply brings the logs, groups and the dispatcher's table in line with the table that build makes with
// the UIDs that it is given. An error leaves the table as it was; logs and groups may have been added.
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
			table = *shared // also if this fails: groups may have been made
		}
		l.state.followPauses(next)
		if l.state.shared != nil && (l.brokers == nil || onExternalBackend(l.brokers.wanted.Load())) || l.sharesVersions {
			l.sharesVersions = true
			l.dispatcher.ShareVersions(ctx, &table, next)
		}
		err = l.carryOut(ctx, sharing(served, next), next)
	}
	if err != nil {
		// The file may be ahead of the actual state. A restart makes the logs and groups that it names,
		// or drains them.
		l.state.Table, l.state.Deadlines, l.state.Paused = table, deadlines, paused
		return err
	}
	l.state.unapplied.applied(next)
	l.drainTime = drain
	return nil
}

// carryOut writes the state file before it makes logs and groups: the UIDs name groups, and an
// event that was accepted into a group whose UID is forgotten is lost.
func (l *reconciler) carryOut(ctx context.Context, shared, next *channel.Table) error {
	l.state.Table = *next
	if l.brokers != nil {
		if err := l.brokers.place(next); err != nil {
			return err
		}
	}
	if err := l.state.save(); err != nil {
		return passingError{err}
	}
	if shared != nil && l.dispatcher.Epoch() > 0 {
		if _, err := l.dispatcher.Apply(shared); err != nil {
			return err
		}
	}
	if err := l.ensure(ctx, next.Channels, l.ensuring); err != nil {
		return passingError{err}
	}
	epoch, err := l.dispatcher.Apply(l.state.served(next))
	if err == nil && l.brokers != nil && l.brokers.growing(next) {
		l.fillPartitions(ctx, next, epoch)
	}
	return err
}

// ensure makes the missing logs and groups. A subscription is part of the table only when its group
// has a position: an event published from then on reaches it. Held logs and groups exist, or were
// lost, and are not made. progress may be nil.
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
	// In any order: processes that start together then make most logs once.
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

// isQuiet reports whether events pass a channel's log by.
func isQuiet(c *channel.Channel) bool {
	return c.ShortCircuit == channel.Always && !c.Ordered && sequence.IsInner(c.Name)
}

// ensureTries is how often a log is made that other processes remove meanwhile. Each of them does so once.
const ensureTries = 10

// groupsToMake returns the groups that a channel's log must have before it takes a record.
func (s *state) groupsToMake(c *channel.Channel) *backend.Groups {
	var groups backend.Groups
	_, leftovers := leftoversFrom(c)
	for _, sub := range c.Subscriptions {
		if leftovers || !s.isHeld(sub.UID) {
			groups = append(groups, backend.Group{Name: sub.UID})
		}
	}
	return &groups
}

// ensureChannel makes a log together with its groups: another process may publish to it as soon as it exists.
func (l *reconciler) ensureChannel(ctx context.Context, c *channel.Channel) error {
	log := c.Log()
	log.Quiet, log.Groups = isQuiet(c), l.state.groupsToMake(c)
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

// oldest returns when the oldest record of a namespace that some group has yet to settle was
// stored; zero if there is none. Side logs count, including kept dead letters.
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

// oldestOf groups. since tells it of logs whose records were stored before, elsewhere.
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
