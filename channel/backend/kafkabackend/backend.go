package kafkabackend

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// Backend is one process's connection to a Kafka cluster.
type Backend struct {
	config      Config
	id          string // this process's name in the catalog
	since       time.Time
	limits      backend.Limits
	life        context.Context
	end         context.CancelCauseFunc
	goroutines  *transport.Goroutines
	cluster     *transport.Cluster
	catalog     *catalog
	peers       *peers
	retention   *retentionChecker
	commits     transport.Batcher[*assigner]
	flush       transport.Batcher[*localGroup]
	creations   transport.Batcher[*topicCreation]
	expired     atomic.Int64
	growing     atomic.Int64
	ids         atomic.Uint64
	orphansSeen map[string]bool // side logs whose log or group was gone at the last refresh; only refresh uses it

	closing sync.Once
	closed  chan struct{}
	over    atomic.Bool
}

var _ backend.Backend = (*Backend)(nil)

// closeWait is the longest that Close waits for acks to be committed. If the process that commits for a group has died, this
// leaves enough time for another process to take over and commit the acks.
func (b *Backend) closeWait() time.Duration { return 2*b.config.AckWait + time.Second }

// commitLanes is the maximum number of concurrent commits.
const commitLanes = 3

// Connect connects to the cluster, and creates Sidestep's own topics if they are missing. ctx bounds only this call.
func Connect(ctx context.Context, c Config) (*Backend, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	c = c.withDefaults()
	b := &Backend{
		config: c, id: newID(), since: time.Now(), limits: backend.Limits{MaxRecordBytes: c.MaxRecordBytes},
		goroutines: &transport.Goroutines{}, closed: make(chan struct{}),
	}
	b.life, b.end = context.WithCancelCause(context.Background())
	var err error
	if b.cluster, err = transport.New(b.life, c.options(), b.goroutines); err != nil {
		b.end(err)
		return nil, err
	}
	b.catalog = newCatalog(b.life, b.cluster, b.goroutines)
	b.catalog.reader = transport.NewTopicReader(b.cluster, c.Prefix+".catalog", c.Logger, b.catalog.apply)
	b.catalog.reader.BatchApplied = b.catalog.wakeWaiters
	b.catalog.reader.Missing, b.catalog.reader.Replaced, b.catalog.reader.Truncated = b.remakeOwnTopics, b.catalogReplaced, b.catalog.forgetDeletions
	b.catalog.gone = func(ids []string) { b.endGroups(ids, errDeleted) }
	b.peers = newPeers(b, b.cluster, c.AckWait, c.Logger)
	b.peers.reader = transport.NewTopicReader(b.cluster, c.Prefix+".fleet", c.Logger, b.peers.apply)
	b.peers.reader.Skipped = b.peers.skipped
	again := func() { b.peers.skipped(0) }
	b.peers.reader.Missing, b.peers.reader.Replaced, b.peers.reader.Truncated = b.remakeOwnTopics, again, again
	b.retention = newRetentionChecker(b)
	b.commits = transport.Batcher[*assigner]{Lanes: commitLanes, Most: 1, Goroutines: b.goroutines, Run: func(d []*assigner) { d[0].commit() }}
	b.flush = transport.Batcher[*localGroup]{Lanes: 1, Most: 1, Goroutines: b.goroutines, Run: func(s []*localGroup) { s[0].flush() }}
	b.creations = transport.Batcher[*topicCreation]{Lanes: 2, Most: transport.TopicsPerRequest / 5, Goroutines: b.goroutines, Run: b.createTopics}
	if err := b.open(ctx); err != nil {
		b.over.Store(true)
		b.shut()
		return nil, fmt.Errorf("kafka: %w", err)
	}
	return b, nil
}

func (b *Backend) open(ctx context.Context) error {
	if err := b.makeOwnTopics(ctx); err != nil {
		return err
	}
	b.goroutines.Go(b.catalog.reader.Run)
	b.goroutines.Go(b.refresh)
	b.goroutines.Go(b.cluster.Watch)
	b.goroutines.Go(b.watchReach)
	if err := b.catalog.reader.Sync(ctx); err != nil {
		return err
	}
	b.catalog.trackMakers()
	b.goroutines.Go(b.retention.run)
	if b.config.Settled != SettledKeep {
		b.goroutines.Go(newRemover(b).run)
	}
	return nil
}

// shut ends all goroutines and connections.
func (b *Backend) shut() {
	b.end(fmt.Errorf("kafka: %w", backend.ErrClosed))
	b.cluster.Close()
	b.goroutines.Close()
	b.cluster.Close() // close again, because goroutines may have returned connections to the pool meanwhile
}

// Limits implements backend.Backend.
func (b *Backend) Limits() backend.Limits { return b.limits }

// Room implements backend.Publisher. It always returns nil, because a broker's free disk space is unknown here.
func (b *Backend) Room(string) error { return nil }

// Expired returns how many unacked records this process has found deleted, whether by Config.Retention or manually.
func (b *Backend) Expired() int64 { return b.expired.Load() }

// Close implements backend.Backend. It waits until all acks are committed, unless ctx ends or the brokers are unreachable.
func (b *Backend) Close(ctx context.Context) error {
	b.closing.Do(func() {
		defer close(b.closed)
		b.over.Store(true)
		b.leave(ctx)
		b.shut()
	})
	<-b.closed
	return nil
}

// leave ends all subscriptions, waits for the final commits, and notifies the other processes.
func (b *Backend) leave(ctx context.Context) {
	ps := b.peers
	ps.mu.Lock()
	var members []*member
	for _, g := range ps.groups {
		g.mu.Lock()
		members = append(members, g.members...)
		g.act(0) // leaves a group that only expects a subscription
		g.mu.Unlock()
	}
	ps.mu.Unlock()
	var pending []chan error
	for _, m := range members {
		m.closing.Do(func() {
			defer close(m.closed)
			m.group.mu.Lock()
			m.fail(backend.ErrClosed)
			m.group.mu.Unlock()
			pending = append(pending, m.group.withdraw(m)...)
		})
	}
	ctx, cancel := context.WithTimeout(ctx, b.closeWait())
	defer cancel()
	b.awaitStored(ctx, pending...)
	for !ps.inNoGroup() && ps.holdsLease() && ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	if done := ps.leave(); done != nil {
		b.awaitStored(ctx, done)
	}
}

// awaitStored waits for pending writes to Kafka, each of which sends its result on one of the channels. It gives up when ctx ends, or when
// our heartbeats no longer get through.
func (b *Backend) awaitStored(ctx context.Context, pending ...chan error) {
	for _, t := range pending {
		for answered := false; !answered; {
			check := time.NewTimer(50 * time.Millisecond)
			select {
			case <-t:
				answered = true
			case <-check.C:
				if !b.peers.holdsLease() {
					return
				}
			case <-ctx.Done():
				return
			case <-b.life.Done():
				return
			}
			check.Stop()
		}
	}
}

// check returns an error if the backend is closed or ctx has ended.
func (b *Backend) check(ctx context.Context) error {
	if b.over.Load() {
		return backend.ErrClosed
	}
	if ctx.Err() != nil {
		return transport.ContextError(ctx)
	}
	return nil
}

// Subscribe implements backend.Subscriber.
func (b *Backend) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	what := fmt.Sprintf("subscribe to group %s of log %q", group, log)
	if err := b.check(ctx); err != nil {
		return nil, failure(what, err)
	}
	var l *logEntry
	var entry *groupEntry
	err := b.catalog.unlessLost(log, func() (err error) {
		l, entry, err = b.findGroup(ctx, log, group)
		return err
	})
	if err != nil {
		return nil, failure(what, err)
	}
	ps := b.peers
	if err := ps.join(ctx); err != nil {
		return nil, failure(what, err)
	}
	if o.Window <= 0 {
		o.Window = 64
	}
	if o.Buffer <= 0 {
		o.Buffer = 64 << 10
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if b.over.Load() {
		return nil, failure(what, backend.ErrClosed)
	}
	g := ps.groups[entry.ID]
	if g == nil {
		g = &localGroup{b: b, log: l, entry: entry, role: role{me: ps.membership.me}}
		ps.groups[entry.ID] = g
	}
	m := &member{
		group: g, id: b.ids.Add(1), window: o.Window, buffer: o.Buffer, affinity: o.Affinity, held: make(map[recordID]*hold),
		readers: make(map[int32]*grantReader), wake: make(chan struct{}, 1), closed: make(chan struct{}),
	}
	if err := g.enroll(m); err != nil {
		return nil, failure(what, err)
	}
	// Look the group up again, and end the new subscription if the group was deleted while we subscribed.
	if now, ok := b.catalog.lookupGroup(l.Incarnation, group); !ok || now.ID != entry.ID {
		b.goroutines.Go(func() { g.end(errDeleted) })
	}
	return m, nil
}

// endGroups ends the subscriptions of groups that do not exist any more.
func (b *Backend) endGroups(ids []string, why error) {
	for _, id := range ids {
		b.peers.mu.Lock()
		g := b.peers.groups[id]
		b.peers.mu.Unlock()
		if g != nil {
			g.end(why)
		}
	}
}

// goneAfter is how long Kafka must keep reporting a topic as unknown before we believe that it was deleted. One such answer proves nothing,
// because a starting or lagging broker may not know all topics yet.
const goneAfter = 3 * time.Second

// locate returns the broker that leads a partition, retrying indefinitely. It gives up and returns nil if over() is true, the
// backend is closed, or the topic is deleted.
func (b *Backend) locate(p transport.Partition, over func() bool) *transport.Broker {
	var since time.Time
	backoff := sleep.Backoff{First: 5 * time.Millisecond, Max: 500 * time.Millisecond}
	for !over() {
		found, err := b.cluster.Leader(b.life, p)
		if err == nil {
			return found
		}
		b.cluster.Forget(p.Topic)
		if !errors.Is(err, backend.ErrNotFound) {
			since = time.Time{}
		} else if _, err := b.cluster.Refresh(b.life, b.catalog.reader.Partition.Topic); err != nil {
			since = time.Time{} // the broker cannot find our catalog topic either, so it is not ready yet
		} else if since.IsZero() {
			since = time.Now()
		} else if time.Since(since) > goneAfter && b.cluster.UnknownToAll(b.life, p.Topic) {
			return nil
		}
		if !backoff.Wait(b.life) {
			return nil
		}
	}
	return nil
}

// topicGone reports whether the log's topic has been deleted. Confirming a deletion blocks for at least goneAfter.
func (b *Backend) topicGone(ctx context.Context, l *logEntry) bool {
	over := func() bool { return ctx.Err() != nil }
	return b.locate(transport.Partition{Topic: l.Topic, Index: 0}, over) == nil && ctx.Err() == nil && b.life.Err() == nil
}

// confirmNotFound turns a false ErrNotFound from a lagging broker into ErrUnavailable, by checking whether the topic exists. This matters
// because callers take ErrNotFound to mean that the log's records are gone. Other errors are returned unchanged.
func (b *Backend) confirmNotFound(ctx context.Context, l *logEntry, err error) error {
	if !errors.Is(err, backend.ErrNotFound) {
		return err
	}
	b.cluster.Forget(l.Topic) // drop the cached metadata, so that topicGone queries the brokers
	if b.topicGone(ctx, l) {
		return err
	}
	return fmt.Errorf("a broker does not know topic %s yet: %w", l.Topic, backend.ErrUnavailable)
}

// refresh periodically checks for new partitions. It also recommits idle positions, because brokers expire them after a week.
func (b *Backend) refresh() {
	tick := time.NewTicker(b.config.Refresh)
	defer tick.Stop()
	for committed := time.Now(); ; {
		select {
		case <-tick.C:
		case <-b.life.Done():
			return
		}
		again := time.Since(committed) > recommit
		if again {
			committed = time.Now()
		}
		b.refreshOnce(again)
	}
}

// recommit is how often unchanged offsets are committed again, so that the brokers do not expire them.
const recommit = time.Hour

func (b *Backend) refreshOnce(recommit bool) {
	ps := b.peers
	ps.mu.Lock()
	groups := make([]*localGroup, 0, len(ps.groups))
	for _, g := range ps.groups {
		groups = append(groups, g)
	}
	ps.mu.Unlock()
	topics := make(map[string]bool)
	for _, g := range groups {
		topics[g.log.Topic] = true
	}
	b.cluster.RefreshAll(b.life, slices.Collect(maps.Keys(topics)))
	if b.life.Err() != nil {
		return
	}
	if err := b.restoreCatalog(b.life); err != nil && b.life.Err() == nil {
		b.config.Logger.Warn("kafka: cannot check that the catalog has all logs; trying again", "error", err)
	}
	if err := b.removeLeft(b.life); err != nil && b.life.Err() == nil {
		b.config.Logger.Warn("kafka: topics of deleted side logs remain; trying again", "error", err)
	}
	for _, g := range groups {
		n := len(b.cluster.KnownLeaders(g.log.Topic))
		g.mu.Lock()
		if a := g.assigner; a != nil {
			a.grow(n)
			if recommit {
				for _, c := range a.cursors {
					c.markDirty()
				}
			}
		}
		g.mu.Unlock()
	}
}

// Topic returns the Kafka topic that holds a log's records. Other programs may read and write it using the CloudEvents Kafka
// protocol binding.
func (b *Backend) Topic(ctx context.Context, log string) (string, error) {
	e, err := b.catalog.find(ctx, log)
	if err != nil {
		return "", failure(fmt.Sprintf("find the topic of log %q", log), err)
	}
	return e.Topic, nil
}
