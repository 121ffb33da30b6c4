package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Backend is one connection to JetStream. Create it with Connect.
type Backend struct {
	connection

	config    Config
	names     names
	next      string // subject prefix for pull requests, with a trailing dot
	catalog   *catalog
	side      sideLogs
	quota     quota
	publisher *publisher
	shards    [shardCount]shard
	entries   callCounter   // counts the logs being added to the catalog
	gather    time.Duration // how long subject changes wait to be batched; see gatherLimit
	changes   semaphore     // limits concurrent changes to streams' subjects
	deleting  semaphore     // limits concurrent batches of deletions
	late      *lateLogs     // nil unless Config.LateGroups
	acks      *ackFiles     // nil unless Config.Server
	maxBytes  int64         // size limit of each shard's stream; 0 means unlimited
	limits    backend.Limits
	holder    []byte // identifies this connection as a lease holder

	// deliveries receives the messages for all subscriptions; one goroutine distributes them.
	deliveries chan *nats.Msg
	// large is a semaphore that limits concurrent fetches of records too large for a subscription's buffer.
	large chan struct{}
	// unanchored queues the streams that may need a new dummy message, which keeps the server's current file from emptying (anchor.go).
	unanchored chan *shard

	stop    context.CancelCauseFunc // cancels ctx
	running sync.WaitGroup

	inboxes   inboxConnections
	spreads   spreads
	giving    giving
	consumers knownConsumers
	notedAt   uint64 // sequence of the catalog message with the stream count; watchLosses checks it to detect a purged catalog

	mu      sync.RWMutex
	members map[*nats.Subscription]*member
	closed  bool

	storeFull atomic.Bool // whether the store's disk is full; set by watchStoreDisk

	warnedOfVersion atomic.Bool
}

var _ backend.SideFinder = (*Backend)(nil)

const (
	// deliveryQueue is the capacity of the deliveries channel, where messages normally wait for microseconds. If it is full, the
	// client library drops messages, and the broker redelivers them after AckWait.
	deliveryQueue = 64 << 10
	// largeAtOnce is how many oversized records may be fetched at a time, which bounds their memory use.
	largeAtOnce = 8
	// renewPause is the delay between attempts to check the catalog after a reconnect.
	renewPause = time.Second
)

// Connect opens a Backend, which the caller must Close. ctx applies only to this call. Connect returns ErrUnavailable if the
// broker is unreachable. Once connected, the Backend reconnects indefinitely.
func Connect(ctx context.Context, c Config) (*Backend, error) {
	b, err := newBackend(ctx, c)
	if err != nil {
		return nil, err
	}
	b.running.Go(b.hand)
	b.running.Go(b.tick)
	b.running.Go(b.anchor)
	b.running.Go(b.checkServer)
	b.running.Go(b.watchQuotas)
	b.running.Go(b.watchLosses)
	if c.Server == nil {
		b.running.Go(b.watchRefusals)
	}
	if c.trims() {
		b.running.Go(b.watchRetention)
		b.running.Go(b.trim)
	}
	if c.OwnStore {
		b.running.Go(b.watchStoreDisk)
	}
	return b, nil
}

// newBackend returns a connected Backend whose goroutines are not started yet.
func newBackend(ctx context.Context, c Config) (*Backend, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	b := &Backend{
		config:     c.withDefaults(),
		deliveries: make(chan *nats.Msg, deliveryQueue),
		large:      make(chan struct{}, largeAtOnce),
		unanchored: make(chan *shard, shardCount),
		members:    make(map[*nats.Subscription]*member),
		side:       sideLogs{turn: make(chan struct{}, 1)},
		holder:     []byte(newIncarnation()),
		gather:     gatherLimit,
		changes:    make(semaphore, maxListChanges),
		deleting:   make(semaphore, deletionBatches),
	}
	if c.LateGroups {
		b.late = c.Server.late
	}
	if c.Server != nil {
		b.acks = c.Server.acks
	}
	b.connection.config = &b.config
	b.names = names{prefix: b.config.Prefix, streams: shardCount}
	b.next = b.config.api() + ".CONSUMER.MSG.NEXT."
	b.ctx, b.stop = context.WithCancelCause(context.Background())
	for i := range b.shards {
		b.shards[i].b, b.shards[i].number = b, i
		b.shards[i].trim.shard = &b.shards[i]
	}
	// Abort the connection attempt if ctx is canceled.
	waiting := context.AfterFunc(ctx, func() { b.stop(context.Cause(ctx)) })
	err := b.open(ctx, b.setUp)
	if err == nil && !waiting() {
		err = contextError(ctx)
	}
	if err != nil {
		waiting()
		b.stop(backend.ErrClosed)
		if b.nc != nil {
			b.nc.Close()
		}
		return nil, fmt.Errorf("connect to JetStream: %w", err)
	}
	return b, nil
}

// setUp prepares the publisher and the catalog on a new connection.
func (b *Backend) setUp(ctx context.Context) error {
	b.limits.MaxRecordBytes = int(b.nc.MaxPayload()) - wireOverhead
	if b.limits.MaxRecordBytes <= 0 {
		return fmt.Errorf("the server takes messages of %d bytes at most (max_payload): more than %d are needed",
			b.nc.MaxPayload(), wireOverhead)
	}
	b.publisher = newPublisher(b.nc, b.config.RequestTimeout, b.checkAccepts)
	answers, err := b.nc.Subscribe(b.publisher.inbox+"*", b.publisher.confirm)
	if err == nil {
		err = answers.SetPendingLimits(-1, -1)
	}
	if err != nil {
		return err
	}
	if err = errors.Join(b.watchElections(), b.watchDeletions()); err != nil {
		return err
	}
	if b.catalog, err = openCatalog(ctx, b.names, b.js, &b.config); err != nil {
		return err
	}
	b.catalog.emptied, b.catalog.hasRemains = b.emptied, b.hasRemains
	if err = b.divide(b.catalog.names.streams); err != nil {
		return err
	}
	if s := b.config.Server; s != nil {
		s.fresh.Do(func() { err = b.catalog.clearLeases(ctx) })
	} else {
		b.notedAt, err = b.catalog.ensureStreamsNote(ctx)
	}
	if err == nil && b.config.trims() {
		err = b.ensureOlderNote(ctx)
	}
	// Set the reconnect handlers last. Until the setup above is done, there is nothing for them to restore.
	b.nc.SetDisconnectErrHandler(func(_ *nats.Conn, err error) { b.disconnected(err) })
	b.nc.SetReconnectHandler(func(*nats.Conn) { b.reconnected() })
	return err
}

// Dial opens another connection to the same servers, for traffic other than records. The caller closes it.
func (b *Backend) Dial(name string) (*nats.Conn, error) {
	return b.dial(name)
}

// Dial opens a connection to the servers of a Config, without making a Backend. The caller closes it.
func Dial(c Config, name string) (*nats.Conn, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	conn := connection{config: new(c.withDefaults()), ctx: context.Background()}
	return conn.dial(name)
}

func (b *Backend) newLease(what string, ttl time.Duration) *lease {
	subject := b.names.lease(what)
	return &lease{c: b.catalog, subject: subject, holder: b.holder, ttl: ttl, other: b.catalog.watched.take(subject)}
}

// Limits implements backend.Backend.
func (b *Backend) Limits() backend.Limits { return b.limits }

func (b *Backend) disconnected(err error) {
	if b.ctx.Err() != nil {
		return
	}
	b.config.Logger.Warn("JetStream connection lost", "error", err)
	b.publisher.fail(fmt.Errorf("connection lost before the confirmation: %w", backend.ErrUnavailable), false)
	b.eachMember((*member).disconnected)
}

func (b *Backend) reconnected() {
	b.publisher.connected()
	b.config.Logger.Info("JetStream connection is back", "server", b.nc.ConnectedServerName())
	// Pull requests sent while we were disconnected may be lost, so make every subscription send new ones.
	b.eachMember((*member).reconnected)
	b.side.doubt.Store(true)
	b.quota.again.Store(true)
	b.spawn(func() {
		// The server may have been replaced, or have lost its data. Check that our catalog is still there, and then run checkServer.
		for attempts := 0; ; attempts++ {
			err := b.catalog.renew(b.ctx)
			if err == nil {
				break
			}
			if attempts == 0 && b.ctx.Err() == nil {
				b.config.Logger.Warn("JetStream connection", "error", err)
			}
			if !sleep.For(b.ctx, renewPause) {
				return
			}
		}
		b.checkServer()
	})
}

// checkServer runs after every connect, because we may have reached a different server. It warns if the server is too old. It also has a
// dummy message appended to each non-empty stream, because a server bug can lose a stream's last message (lastmessage.go).
func (b *Backend) checkServer() {
	if !b.catalog.supportsTTL.Load() && b.ctx.Err() == nil {
		b.config.Logger.Warn("the NATS server is older than 2.11, or one of its cluster is", "error", errNoTTL)
	}
	b.warnIfUntested(b.nc.ConnectedClusterName(), b.nc.ConnectedServerVersion())
	b.secureLastMessages()
}

// spawn runs f in a goroutine that Close waits for. It returns false without running f if the Backend is closed.
func (b *Backend) spawn(f func()) bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if b.closed {
		return false
	}
	b.running.Go(f)
	return true
}

// Close implements backend.Backend.
func (b *Backend) Close(ctx context.Context) error {
	b.eachMember(func(m *member) { m.awaitDeletions(ctx) })
	b.mu.Lock()
	again := b.closed
	b.closed = true
	b.mu.Unlock()
	if again {
		return nil
	}
	b.eachMember(func(m *member) { m.end(backend.ErrClosed) })
	for _, m := range b.late.membersOf(b) {
		m.end(backend.ErrClosed)
	}
	b.publisher.fail(backend.ErrClosed, true)
	b.stop(backend.ErrClosed)
	b.running.Wait()
	return b.drain(ctx)
}

// hand routes each incoming message to the subscription that requested it.
func (b *Backend) hand() {
	for {
		select {
		case m := <-b.deliveries:
			b.mu.RLock()
			to := b.members[m.Sub]
			b.mu.RUnlock()
			if to != nil {
				to.arrive(m)
			} else if m.Reply != "" {
				_ = b.nc.Publish(m.Reply, nak) // the subscription has closed, so return the record to the broker
			}
		case <-b.ctx.Done():
			b.returnAll()
			return
		}
	}
}

// returnAll nacks the records that are still queued in b.deliveries.
func (b *Backend) returnAll() {
	for {
		select {
		case m := <-b.deliveries:
			if m.Reply != "" {
				_ = b.nc.Publish(m.Reply, nak)
			}
		default:
			return
		}
	}
}
