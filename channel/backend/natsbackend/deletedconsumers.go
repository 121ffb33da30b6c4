package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// The server confirms a record that matches no consumer, and then drops it. A log must therefore reject records while one of its
// consumers is lost, for example after "nats consumer rm". DeleteGroup writes a note to the catalog, so that an intended deletion
// can be distinguished from a loss:
//
//	the server announces a deletion --> doubt --> Publish looks for the consumer before it sends
//	a member or Lag misses its consumer -------------> missing, with a note: ErrNotFound
//	                                                   missing, without:     ErrLost, until EnsureLog has made it
//
// Nobody else can reach an embedded server, so none of this applies there.

// deletions is the subject on which the broker announces deleted consumers.
const deletions = "$JS.EVENT.ADVISORY.CONSUMER.DELETED.*.*"

// knownConsumers maps the consumers that this process has seen to their groups, as a consumer's name is a hash.
type knownConsumers struct {
	anyDoubt atomic.Bool // whether doubted is non-empty; lets Publish skip the lock
	// strangers counts the deletions of consumers that this process has not seen. Writes require mu.
	strangers atomic.Uint64

	mu      sync.Mutex
	all     map[string]*knownConsumer
	doubted map[string]*knownConsumer
}

type knownConsumer struct {
	name, group string
	log         entry
	doubts      int  // times flagged as possibly deleted, so that a stale check cannot clear a newer flag
	lost        bool // the loss has already been logged
}

// sawConsumer records that a group's consumer exists. The caller passes the value that knownConsumers.strangers had before it
// queried the server. If the counter has changed since, this consumer may already be deleted, and is flagged for a check.
func (b *Backend) sawConsumer(e *entry, name, group string, strangers uint64) {
	if b.config.Server != nil {
		return
	}
	k := &b.consumers
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.all == nil {
		k.all, k.doubted = make(map[string]*knownConsumer), make(map[string]*knownConsumer)
	}
	if k.all[name] != nil {
		return
	}
	k.all[name] = &knownConsumer{name: name, group: group, log: *e}
	if k.strangers.Load() != strangers {
		k.doubted[name] = k.all[name]
		k.anyDoubt.Store(true)
	}
}

func (k *knownConsumers) knows(name string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.all[name] != nil
}

// doubt flags a consumer as possibly deleted, so that Publish checks it first. It reports whether the consumer is newly lost.
func (k *knownConsumers) doubt(name string, lost bool) (news bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c := k.all[name]
	if c == nil {
		k.strangers.Add(1)
		return false
	}
	news, c.lost = lost && !c.lost, lost || c.lost
	c.doubts++
	k.doubted[name] = c
	k.anyDoubt.Store(true)
	return news
}

// trust clears the possibly-deleted flag of a consumer that was found, unless it was flagged again during the check.
func (k *knownConsumers) trust(found *knownConsumer) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c := k.doubted[found.name]; c != nil && c.doubts == found.doubts {
		c.lost = false
		delete(k.doubted, c.name)
		k.anyDoubt.Store(len(k.doubted) > 0)
	}
}

func (k *knownConsumers) forget(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.all, name)
	delete(k.doubted, name)
	k.anyDoubt.Store(len(k.doubted) > 0)
}

// inDoubt returns copies of the possibly deleted consumers for which selected returns true.
func (k *knownConsumers) inDoubt(selected func(*knownConsumer) bool) (copies []knownConsumer) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, c := range k.doubted {
		if selected(c) {
			copies = append(copies, *c)
		}
	}
	return copies
}

// watchDeletions subscribes to consumer deletion advisories. If the user lacks permission, only members and Lag notice a deletion.
func (b *Backend) watchDeletions() error {
	if b.config.Server != nil {
		return nil
	}
	_, err := b.nc.Subscribe(deletions, func(m *nats.Msg) {
		rest, name := cutLast(m.Subject)
		if name != anchorConsumer {
			b.consumers.doubt(name, false)
			return
		}
		_, stream := cutLast(rest)
		for i := range b.shards {
			if stream == (names{prefix: b.config.Prefix}).shardStream(i) { // b.names may still be being initialized
				b.shards[i].anchorable.Store(0)
			}
		}
	})
	return err
}

// checkConsumers returns ErrLost if one of the log's consumers is lost. For a side log it recreates the consumer instead, because
// the log's name identifies the group.
func (b *Backend) checkConsumers(ctx context.Context, log backend.Incarnation) error {
	if !b.consumers.anyDoubt.Load() {
		return nil
	}
	for _, c := range b.consumers.inDoubt(func(c *knownConsumer) bool { return c.log.Incarnation == log }) {
		err := b.resolveDoubt(ctx, &c)
		if _, own, _, _ := backend.ParseSideLog(c.log.Name); errors.Is(err, backend.ErrLost) && own == c.group && !backend.IsPartition(c.log.Name) {
			err = b.ensureGroupOf(ctx, c.log, own)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// resolveDoubt checks a possibly deleted consumer. It returns nil if the consumer exists or was deleted with its group or log.
func (b *Backend) resolveDoubt(ctx context.Context, c *knownConsumer) error {
	_, err := b.groupInfo(ctx, &c.log, c.name, c.group)
	if errors.Is(err, backend.ErrNotFound) && !errors.Is(err, backend.ErrLost) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := b.awaitBegin(ctx, c.log.shard, c.name); err != nil { // another process may still be creating the consumer
		return adminError("wait for consumer", err)
	}
	b.consumers.trust(c)
	return nil
}

// groupInfo is like consumerInfo, but returns ErrLost if the consumer is missing although its group and log were not deleted.
func (b *Backend) groupInfo(ctx context.Context, e *entry, name, group string) (*jetstream.ConsumerInfo, error) {
	known := b.consumers.knows(name) // check first, so that a consumer created concurrently is not logged as lost
	strangers := b.consumers.strangers.Load()
	info, err := b.consumerInfo(ctx, e.shard, name)
	if err == nil {
		b.sawConsumer(e, name, group, strangers)
	}
	if !errors.Is(err, backend.ErrNotFound) || b.config.Server != nil {
		return info, err
	}
	deleted, err := b.wasDeleted(ctx, e, name)
	if err != nil {
		return nil, err
	}
	if deleted {
		b.consumers.forget(name)
		return nil, backend.ErrNotFound
	}
	if b.consumers.doubt(name, known) {
		b.config.Logger.Error("a consumer was deleted on the NATS server: the events that waited for it are lost; "+
			"it is made anew before its log takes more. To remove a consumer, delete its Subscription or Trigger",
			"log", e.Name, "subscription", group, "stream", b.names.shardStream(e.shard), "consumer", name)
	}
	return nil, fmt.Errorf("consumer %s: %w", name, backend.ErrLost)
}

// wasDeleted reports whether a consumer is missing for a good reason: its group was deleted, or its log is no longer live.
func (b *Backend) wasDeleted(ctx context.Context, e *entry, name string) (bool, error) {
	now, err := b.catalog.read(ctx, e.Name)
	if err != nil || now.State != live || now.Incarnation != e.Incarnation {
		return err == nil, err
	}
	revision, err := b.catalog.revisionOf(ctx, b.names.deletionNote(name))
	return revision != 0, err
}

// noteDeletion records in the catalog that a consumer is being deleted on purpose, so that other processes do not report a loss.
func (b *Backend) noteDeletion(ctx context.Context, name string) error {
	if b.config.Server != nil {
		return nil
	}
	_, err := b.catalog.put(ctx, b.names.deletionNote(name), nil, 0, jetstream.WithMsgTTL(forgetAfter))
	if errors.Is(err, errConflict) || errors.Is(err, backend.ErrFull) { // deleting must work even when the broker is full
		return nil
	}
	return err
}

// dropDeletionNote removes the catalog note left by noteDeletion, if any. It is called before a consumer is created.
func (b *Backend) dropDeletionNote(ctx context.Context, name string) error {
	if b.config.Server != nil {
		return nil
	}
	note := b.names.deletionNote(name)
	if revision, err := b.catalog.revisionOf(ctx, note); err != nil || revision == 0 {
		return err
	}
	return b.catalog.stream.Purge(ctx, jetstream.WithPurgeSubject(note))
}
